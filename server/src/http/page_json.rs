//! Encodes a page of transactions as JSON, without holding up the appends of other callers.

use std::thread;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use waltz_admin::json::push_object;
use waltz_client::Transaction;
use waltz_client::errors::FetchError;

use super::transaction_json::{Form, data_of, write_transaction};

/// About how much JSON is written before other work gets a turn.
const TURN_BYTES: usize = 64 << 10;
/// The largest page that is encoded on the HTTP thread. It has room for 1,000 small transactions.
const SMALL_PAGE_BYTES: usize = 256 << 10;
/// The most bytes that one byte of text becomes in JSON.
const LONGEST_ESCAPE: usize = 6;

/// Large pages are encoded one at a time, so that their readers can't take all processors from the node.
static ENCODER: Semaphore = Semaphore::const_new(1);

/// The fields of a page that follow its `transactions`.
pub(super) struct PageEnd {
    /// The answer has all that was asked for up to here: what the next one is to follow.
    pub(super) mark: String,
    /// The end of the log. It includes every append that was acknowledged before the request.
    pub(super) newest: String,
    /// The id of the log that they are in.
    pub(super) log: String,
}

/// Encodes a page. A page larger than [`SMALL_PAGE_BYTES`] is encoded on a blocking thread, because all requests share the
/// HTTP thread.
///
/// # Errors
/// When data can't be fetched.
pub(super) async fn page_json(
    transactions: Vec<Transaction>,
    form: Form,
    end: PageEnd,
) -> Result<Vec<u8>, FetchError> {
    let mut data = Vec::with_capacity(transactions.len());
    for transaction in &transactions {
        data.push(data_of(transaction, form).await?);
    }
    if data.iter().map(expected_bytes).sum::<usize>() <= SMALL_PAGE_BYTES {
        return Ok(encode(&transactions, &data, form, &end, || {}));
    }
    let permit = ENCODER.acquire().await.expect("nobody closes the semaphore");
    let encoding = spawn_blocking(move || {
        let _permit = permit;
        // A thread of the node that was woken on this processor would wait for the rest of the time slice.
        encode(&transactions, &data, form, &end, thread::yield_now)
    });
    Ok(encoding.await.expect("every transaction has a form as JSON"))
}

/// The JSON of a transaction with this data, with room for its other fields and for the escapes of JSON data.
fn expected_bytes(data: &Bytes) -> usize {
    128 + data.len() * 5 / 4
}

fn encode(
    transactions: &[Transaction],
    data: &[Bytes],
    form: Form,
    end: &PageEnd,
    after_turn: fn(),
) -> Vec<u8> {
    // A text that grows is copied, and the escaping of each transaction's data reserves room for its worst case.
    let reserve = LONGEST_ESCAPE * data.iter().map(Bytes::len).max().unwrap_or_default();
    let mut text = Vec::with_capacity(data.iter().map(expected_bytes).sum::<usize>() + reserve);
    let mut in_turn = 0;
    push_object(&mut text, |page| {
        page.list("transactions", transactions.iter().zip(data), |shown, (transaction, data)| {
            write_transaction(shown, transaction, data, form);
            in_turn += expected_bytes(data);
            if in_turn > TURN_BYTES {
                in_turn = 0;
                after_turn();
            }
        });
        page.text("mark", &end.mark);
        page.text("newest", &end.newest);
        page.text("log", &end.log);
    });
    text.push(b'\n');
    text
}

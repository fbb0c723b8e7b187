//! Verifies that the database matches the log, and that the log matches the outcomes reported to clients.

use std::collections::VecDeque;
use std::path::Path;

use anyhow::ensure;
use waltz_bench::checked::{Ledger, read_all};
use waltz_client::{Client, ClientConfig, Mark, NoDatabase, PartitionId, Partitions};

use super::ledger::{Book, PARTITIONS, note_of};

/// How many notes are read at once.
const PAGE: i64 = 10_000;

/// Compares every transaction of the log with its note, and both with what clients were told. How many there are.
pub(crate) async fn check<B: Book>(
    book: &B,
    servers: Vec<String>,
    directory: &Path,
) -> anyhow::Result<i64> {
    let config = ClientConfig::new(servers).partitions(Partitions::none());
    let client = Client::connect(config, NoDatabase::newest()).await?;
    let ledger = Ledger::new(0);
    let mut applied = 0;
    for partition in (0..PARTITIONS).map(PartitionId) {
        let mut notes = VecDeque::new();
        let mut end = Mark::NONE;
        let compare = async |transaction: &waltz_client::Transaction| {
            let id = transaction.id();
            if notes.is_empty() {
                notes.extend(book.notes(partition, Mark::before(id), PAGE).await?);
            }
            let note = notes.pop_front();
            let expected = note_of(transaction).await;
            let expected = expected.map_err(anyhow::Error::from_boxed)?;
            ensure!(
                note == Some((id, expected)),
                "the note of {partition} {id} is to be {expected}, and is {note:?}"
            );
            applied += 1;
            end = Mark::at(id);
            Ok(())
        };
        ledger.read(&client, partition, compare).await?;
        let more = book.notes(partition, end, 1).await?;
        ensure!(more.is_empty(), "{partition} ends at {end}, and there is a note {more:?}");
    }
    client.close().await;
    let total = book.total().await?;
    ensure!(total == applied, "the counters come to {total} after {applied} transactions");
    for (name, told) in read_all(directory)? {
        ledger.told(name, told);
    }
    let found = ledger.close();
    ensure!(found.committed > 0, "nobody was told anything");
    let wrong = [found.unsound, found.untrue].concat();
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(applied)
}

//! Tests the text encoding of conditions, and compares the lock table's results for them with a scan of the log.

use bytes::Bytes;

use super::*;
use crate::id::PartitionId;
use crate::search::Search;
use crate::wire::{ClientRequest, Message};

/// Logs keep this text.
#[test]
fn a_condition_has_one_text() {
    let query = Query::new().event("sold").lock(LockId(7)).or(Query::new());
    let text = format!("|e{}l0000000000000007|", LockId::of_event("sold"));
    assert_eq!(Condition::from(&query).to_string(), text);
    assert_eq!(Condition::parse(&text), Some(Condition::from(&query)));
    for wrong in ["l0000000000000007", "|l7", "|x0000000000000007", "|ä", &"|".repeat(PARTS + 1)] {
        assert_eq!(Condition::parse(wrong), None, "{wrong}");
    }
}

#[test]
fn the_longest_search_needs_no_role() {
    let query = (2..128).fold(Query::new(), |query, _| query.lock(LockId(u64::MAX)));
    let query = query.event("e".repeat(2048));
    assert_eq!(query.check_request(), Ok(()));
    assert!(query.clone().event("").check_request().is_err());
    let partition = PartitionId(u32::MAX);
    let search = Search::new(query);
    let message = Message::Client(ClientRequest::Search { partition, call: u64::MAX, search });
    assert!(message.framed(Bytes::new()).unwrap().payload.is_empty(), "it is no long message");
}

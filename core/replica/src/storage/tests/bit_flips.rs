//! Tests one flipped bit in each stored record in turn.

use bytes::Bytes;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest};

use crate::storage::testing::{Rig, run, session};

const RECORDS: u64 = 12;

fn rig() -> Rig {
    let mut rig = Rig::new();
    rig.begin(1, &[3, 1, 5, 3], Mark::NONE);
    rig
}

/// Reads the whole log as a server would, repairing unreadable records and reading them again. Returns the number of
/// repairs.
fn read_and_repair(rig: &mut Rig) -> usize {
    let mut next = 0;
    let mut repairs = 0;
    while next < RECORDS {
        let first = TransactionId(next);
        let to = Mark::before(TransactionId(RECORDS));
        let read = ReplicaRequest::Read { request: 1, first, to, max_bytes: 10_000 };
        let mut replies = rig.ask(1, read, Bytes::new());
        replies.extend(rig.finish_reads());
        for reply in replies {
            match reply.message.answer {
                ReplicaAnswer::Records { first, count, .. } => {
                    assert_eq!(first.0, next);
                    next += u64::from(count);
                    assert_eq!(reply.payload, run(1, first.0, count.into()));
                }
                ReplicaAnswer::Damaged { ranges } => {
                    for range in ranges {
                        let count = range.last.0 + 1 - range.first.0;
                        let origin = session(1);
                        let first = range.first;
                        let repair = ReplicaRequest::Repair { origin, first, count: count as u32 };
                        rig.ask(1, repair, run(1, first.0, count));
                        repairs += 1;
                    }
                    let replies = rig.sync_all();
                    let whole = ReplicaAnswer::Damaged { ranges: Vec::new() };
                    assert!(replies.iter().any(|reply| reply.message.answer == whole));
                }
                ReplicaAnswer::ReadFailed { .. } => {}
                other => panic!("{other:?}"),
            }
        }
    }
    repairs
}

#[test]
fn a_flipped_bit_in_any_record_is_never_served_and_takes_one_repair() {
    let mut rig = rig();
    for id in 0..RECORDS {
        for bit in [0, 7, 31, 40, 64, 130, 200, 300, 420, 511] {
            rig.flip(id, bit);
            assert_eq!(read_and_repair(&mut rig), 1, "bit {bit} of record {id}");
            assert!(rig.replica().unwrap().is_whole());
            assert_eq!(read_and_repair(&mut rig), 0);
        }
    }
    rig.restart();
    rig.ask(1, ReplicaRequest::Resume, Bytes::new());
    rig.finish_reads();
    assert!(rig.replica().unwrap().is_whole(), "the repairs are what counts, not the rot");
    assert_eq!(read_and_repair(&mut rig), 0);
}

//! Tests that a stored index saves reading the log. `core/explorer/src/searches/` tests that its results are complete.

use bytes::Bytes;
use waltz_protocol::id::Mark;
use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;
use waltz_protocol::search::Search;
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest};

use crate::storage::testing::Rig;

/// Runs all jobs and reads, the jobs first. Returns the number of reads of the journal, and the answers.
fn settle(rig: &mut Rig) -> (usize, Vec<ReplicaAnswer>) {
    let mut reads = 0;
    let mut replies = Vec::new();
    while !rig.index.jobs.is_empty() || !rig.reads.is_empty() {
        let has_job = !rig.index.jobs.is_empty();
        reads += usize::from(!has_job);
        replies.extend(if has_job { rig.finish_job(0) } else { rig.finish_read() });
    }
    (reads, replies.into_iter().map(|reply| reply.message.answer).collect())
}

/// Restarts the node and searches for an unused lock. Returns the number of reads of the journal.
fn reads_after_restart(rig: &mut Rig) -> usize {
    rig.restart();
    let (at_start, _) = settle(rig);
    let upto = rig.replica().unwrap().last();
    let search = Box::new(Search { upto, ..Search::new(Query::new().lock(LockId(u64::MAX))) });
    rig.ask(1, ReplicaRequest::Search { request: 1, search }, Bytes::new());
    let (reads, answers) = settle(rig);
    assert!(matches!(answers[..], [ReplicaAnswer::Found { .. }]), "{answers:?}");
    rig.wake();
    at_start + reads + settle(rig).0
}

#[test]
fn a_restart_reads_the_log_again_only_if_a_table_is_damaged() {
    let mut rig = Rig::new();
    // With a memory limit of 0, every record makes a table due.
    rig.spacing = 1 << 20;
    rig.config.index_bytes = 0;
    rig.begin(1, &[500; 4], Mark::NONE);
    assert!(reads_after_restart(&mut rig) > 0);
    assert_eq!(reads_after_restart(&mut rig), 0);
    let root = *rig.index.files.all.keys().next().unwrap();
    rig.index.files.flip(root, 100);
    assert!(reads_after_restart(&mut rig) > 0);
    assert_eq!(reads_after_restart(&mut rig), 0);
}

//! Tests that the retention hold of the nodes' archive is out of the reach of applications.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use waltz_core::access::{Bearer, Role, TokenHash};
use waltz_core::cluster::{
    ArchiveHold, ENTITY_HOLD, HoldsChange, MAX_CONSUMERS, MAX_HOLDS, RetentionHolds,
};
use waltz_core::id::{ArchiveId, LogId, Mark, NodeId, PartitionId, TransactionId};
use waltz_core::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};
use waltz_core::node::NodeConfig;
use waltz_core::planted::{NodeBug, Planted};
use waltz_core::wire::{ClientRequest, OperatorRefusal, OperatorRequest, ServerReply, TrimOptions};

use super::rig::{Mounted, Rig};

const PARTITION: PartitionId = PartitionId(0);
const ARCHIVE: ArchiveId = ArchiveId(7);

/// Nodes archive, and trim all that they may. Without a token, a client is a writer of the log `default`.
fn archiving(config: &mut NodeConfig) {
    config.archives = true;
    config.partition.retention.bytes = Some(1);
    config.access.allow(Bearer::Anyone, Role::Node);
    let log = "default".parse().expect("it is a pattern");
    config.access.allow_in(log, Bearer::Anyone, Role::Writer).expect("it is by log");
    config.access.allow(Bearer::Token(TokenHash::of("admin")), Role::Admin);
}

fn mark(id: u64) -> Mark {
    TransactionId(id).mark()
}

fn advance(consumer: &str, id: u64) -> OperatorRequest {
    let consumer = consumer.to_owned();
    let mark = mark(id);
    OperatorRequest::AdvanceConsumer { partition: PARTITION, consumer, mark }
}

fn remove(consumer: &str) -> OperatorRequest {
    OperatorRequest::RemoveConsumer { partition: PARTITION, consumer: consumer.to_owned() }
}

fn claim_all(consumer: &str) -> OperatorRequest {
    let change = HoldsChange::ArchiveNewLogs { consumer: consumer.to_owned(), archive: ARCHIVE };
    OperatorRequest::ChangeTerms { change }
}

fn claim(consumer: &str, archive: ArchiveId, all_partitions: bool) -> OperatorRequest {
    let consumer = consumer.to_owned();
    let hold = ArchiveHold { archive, all_partitions };
    let change = HoldsChange::Archive { log: LogId::DEFAULT, consumer, hold };
    OperatorRequest::ChangeTerms { change }
}

/// Returns the first node's answer to a request.
fn ask(rig: &mut Rig, token: Option<&str>, request: ClientRequest) -> ServerReply {
    let conn = rig.dial(0);
    if let Some(token) = token {
        rig.ask(0, conn, ClientRequest::Authenticate { token: token.into() }, Bytes::new());
    }
    rig.heard.clear();
    rig.ask(0, conn, request, Bytes::new());
    rig.run(Duration::from_millis(50));
    rig.heard.pop().expect("the request is answered").0
}

fn as_admin(rig: &mut Rig, request: OperatorRequest) -> Result<(), OperatorRefusal> {
    match ask(rig, Some("admin"), ClientRequest::Operate { call: 0, request }) {
        ServerReply::Operated { result, .. } => result,
        other => panic!("an admin was told {other:?}"),
    }
}

#[track_caller]
fn assert_denied(rig: &mut Rig, request: OperatorRequest) {
    let reply = ask(rig, None, ClientRequest::Operate { call: 0, request: request.clone() });
    assert!(matches!(reply, ServerReply::Denied { .. }), "{request:?}: {reply:?}");
}

fn holds(rig: &mut Rig) -> RetentionHolds {
    match ask(rig, None, ClientRequest::Terms { call: 0 }) {
        ServerReply::Terms { terms: holds, .. } => holds,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_listed(rig: &mut Rig, expected: &[(&str, Mark)]) {
    let listed = rig.partition().consumers;
    let listed: Vec<_> = listed.iter().map(|(name, mark)| (name.as_str(), *mark)).collect();
    assert_eq!(listed, expected);
}

/// A node with 20 transactions, of which the archive has 10.
fn half_archived() -> (Rig, Mounted) {
    let mut rig = Rig::with(1, 1, archiving);
    let client = Mounted::new(&mut rig);
    assert_eq!(as_admin(&mut rig, claim_all(ARCHIVE_HOLD)), Ok(()));
    client.grow(&mut rig, 0, 10);
    client.grow(&mut rig, 10, 10);
    assert_eq!(as_admin(&mut rig, advance(ARCHIVE_HOLD, 9)), Ok(()));
    (rig, client)
}

#[test]
fn a_consumer_named_archive_does_not_move_the_hold() {
    let (mut rig, client) = half_archived();
    assert_listed(&mut rig, &[(ARCHIVE_CONSUMER, mark(9))]);
    assert_eq!(rig.operate(0, advance(ARCHIVE_CONSUMER, 19)), Ok(()));
    client.grow(&mut rig, 20, 10);
    assert_eq!(rig.partition().start, mark(9));
    assert_listed(&mut rig, &[(ARCHIVE_HOLD, mark(9)), (ARCHIVE_CONSUMER, mark(19))]);

    assert_eq!(rig.operate(0, claim(ARCHIVE_CONSUMER, ArchiveId(8), true)), Ok(()));
    assert_eq!(rig.operate(0, remove(ARCHIVE_CONSUMER)), Ok(()));
    let refusal = rig.operate(0, remove(ARCHIVE_CONSUMER)).expect_err("only the hold is left");
    assert!(refusal.to_string().contains("turn archiving off"), "{refusal}");
    assert_listed(&mut rig, &[(ARCHIVE_CONSUMER, mark(9))]);
    assert_eq!(holds(&mut rig).new_logs().get(ARCHIVE_HOLD), Some(&ARCHIVE));
}

#[test]
fn a_consumer_named_archive_is_not_listed_in_place_of_a_missing_hold() {
    let mut rig = Rig::with(1, 1, archiving);
    let client = Mounted::new(&mut rig);
    assert_eq!(rig.operate(0, advance(ARCHIVE_CONSUMER, 19)), Ok(()));
    client.grow(&mut rig, 0, 10);
    client.grow(&mut rig, 10, 10);
    assert_eq!(rig.partition().start, Mark::NONE);
    assert_listed(&mut rig, &[(ARCHIVE_HOLD, Mark::NONE), (ARCHIVE_CONSUMER, mark(19))]);
}

#[test]
fn entities_are_trimmed_only_as_far_as_the_nodes_read_them_back() {
    let reading: fn(&mut NodeConfig) = |config| {
        archiving(config);
        Arc::make_mut(&mut config.partition.mounts).archive_reads = 1;
    };
    for (configure, readable) in [(reading, mark(9)), (archiving, Mark::NONE)] {
        let mut rig = Rig::with(1, 1, configure);
        let client = Mounted::new(&mut rig);
        let set = |mark| OperatorRequest::SetConsumer {
            partition: PARTITION,
            consumer: ENTITY_HOLD.to_owned(),
            mark,
            log: None,
            back_from: None,
        };
        let trim = |start| OperatorRequest::Trim { partition: PARTITION, start };
        assert_eq!(rig.operate(0, set(Mark::NONE)), Ok(()));
        assert_eq!(as_admin(&mut rig, claim_all(ARCHIVE_HOLD)), Ok(()));
        client.grow(&mut rig, 0, 10);
        client.grow(&mut rig, 10, 10);
        assert_eq!(as_admin(&mut rig, advance(ARCHIVE_HOLD, 9)), Ok(()));
        client.grow(&mut rig, 20, 10);
        assert_eq!(rig.partition().start, readable);

        for request in [set(mark(12)), advance(ENTITY_HOLD, 12), remove(ENTITY_HOLD)] {
            assert_denied(&mut rig, request);
        }
        let refusal = as_admin(&mut rig, trim(mark(12))).expect_err("the archive lacks it");
        assert!(refusal.to_string().contains("stores entities"), "{refusal}");
        assert_eq!(as_admin(&mut rig, set(mark(12))), Ok(()));
        assert_eq!(as_admin(&mut rig, advance(ARCHIVE_HOLD, 12)), Ok(()));
        assert_eq!(as_admin(&mut rig, trim(mark(12))), Ok(()));
    }
}

fn trim(id: u64, options: TrimOptions) -> OperatorRequest {
    OperatorRequest::TrimWith { partition: PARTITION, start: mark(id), options }
}

#[test]
fn a_trim_passes_a_consumer_only_by_force() {
    check_trim_past_consumer(Planted::NONE);
}

#[test]
#[should_panic(expected = "the consumer needs transaction 5")]
fn a_trim_past_a_consumer_is_detected() {
    check_trim_past_consumer(Planted::bug(NodeBug::TrimPastConsumers));
}

fn check_trim_past_consumer(planted: Planted) {
    let mut rig = Rig::with(1, 1, |config| config.planted = planted);
    Mounted::new(&mut rig).grow(&mut rig, 0, 10);
    assert_eq!(rig.operate(0, advance("audit", 4)), Ok(()));
    let plain = OperatorRequest::Trim { partition: PARTITION, start: mark(5) };
    let refusal = rig.operate(0, plain).expect_err("the consumer needs transaction 5");
    assert!(refusal.to_string().contains("\"audit\" still needs transaction 5"), "{refusal}");

    let dry_run = TrimOptions { dry_run: true, ..TrimOptions::default() };
    let forced_dry_run = TrimOptions { force: true, ..dry_run };
    assert_eq!(rig.operate(0, trim(5, dry_run)), Err(refusal));
    assert_eq!(rig.operate(0, trim(4, dry_run)), Ok(()));
    assert_eq!(rig.operate(0, trim(5, forced_dry_run)), Ok(()));
    assert_eq!(
        rig.operate(0, trim(10, forced_dry_run)),
        Err(OperatorRefusal::BeyondLog { committed: mark(9) })
    );
    assert_eq!(rig.partition().start, Mark::NONE);

    assert_eq!(rig.operate(0, OperatorRequest::trim_by_force(PARTITION, mark(5))), Ok(()));
    assert_eq!(rig.partition().start, mark(5));
}

#[test]
fn a_trim_waits_for_an_archive_unless_the_operator_has_written_that_archive() {
    let mut rig = Rig::with(1, 1, archiving);
    Mounted::new(&mut rig).grow(&mut rig, 0, 10);
    let into = |archive| trim(5, TrimOptions { archived_in: archive, ..TrimOptions::default() });
    assert!(as_admin(&mut rig, into(None)).is_err(), "the archive is not claimed yet");
    assert_eq!(as_admin(&mut rig, claim_all(ARCHIVE_HOLD)), Ok(()));
    assert!(as_admin(&mut rig, into(None)).is_err(), "the archive is not registered yet");
    assert!(as_admin(&mut rig, into(Some(ArchiveId(8)))).is_err(), "that is another archive");
    assert_eq!(as_admin(&mut rig, into(Some(ARCHIVE))), Ok(()));
}

#[test]
fn a_trim_passes_a_consumer_that_can_read_the_archive() {
    for reads_archive in [false, true] {
        let mut rig = Rig::with(1, 1, |config| {
            archiving(config);
            Arc::make_mut(&mut config.partition.mounts).archive_reads = reads_archive.into();
        });
        Mounted::new(&mut rig).grow(&mut rig, 0, 10);
        assert_eq!(rig.operate(0, advance("audit", 0)), Ok(()));
        assert_eq!(as_admin(&mut rig, claim_all(ARCHIVE_HOLD)), Ok(()));
        assert_eq!(as_admin(&mut rig, advance(ARCHIVE_HOLD, 5)), Ok(()));
        assert!(as_admin(&mut rig, trim(6, TrimOptions::default())).is_err());
        assert_eq!(as_admin(&mut rig, trim(5, TrimOptions::default())).is_ok(), reads_archive);
    }
}

#[test]
fn only_an_admin_changes_the_hold_and_that_is_audited() {
    let (mut rig, _) = half_archived();
    for request in
        [advance(ARCHIVE_HOLD, 19), remove(ARCHIVE_HOLD), claim(ARCHIVE_HOLD, ARCHIVE, false)]
    {
        assert_denied(&mut rig, request);
    }
    assert!(rig.operate(0, claim(ARCHIVE_CONSUMER, ArchiveId(0), false)).is_err());
    assert!(!holds(&mut rig).is_exempt(LogId::DEFAULT));

    rig.reports.clear();
    assert_eq!(as_admin(&mut rig, advance(ARCHIVE_HOLD, 12)), Ok(()));
    let is_audit = |line: &String| line.starts_with("audit:") && line.contains(ARCHIVE_HOLD);
    assert!(rig.reports.iter().any(is_audit), "{:?}", rig.reports);
}

#[test]
fn a_writer_of_one_log_leaves_an_archive_of_all_logs_alone() {
    let (mut rig, _) = half_archived();
    assert_eq!(as_admin(&mut rig, claim_all("offsite")), Ok(()));
    assert_denied(&mut rig, advance("offsite", 19));
    assert_denied(&mut rig, remove("offsite"));
}

#[test]
fn applications_cannot_take_the_place_of_the_hold() {
    let mut rig = Rig::with(1, 1, archiving);
    Mounted::new(&mut rig);
    for number in 0..MAX_CONSUMERS {
        assert_eq!(rig.operate(0, advance(&number.to_string(), 0)), Ok(()));
    }
    for number in 0..MAX_HOLDS {
        assert_eq!(rig.operate(0, claim(&number.to_string(), ArchiveId(8), false)), Ok(()));
    }
    assert!(rig.operate(0, advance("one more", 0)).is_err());
    assert_eq!(as_admin(&mut rig, claim(ARCHIVE_HOLD, ARCHIVE, true)), Ok(()));
    assert_eq!(as_admin(&mut rig, advance(ARCHIVE_HOLD, 0)), Ok(()));
}

#[test]
fn once_archiving_is_off_an_admin_removes_the_hold_by_its_listed_name() {
    let (mut rig, _) = half_archived();
    rig.kill(0);
    rig.tune(0, |config| config.archives = false);
    rig.restart(0);
    rig.run(Duration::from_secs(10));
    assert_denied(&mut rig, remove(ARCHIVE_CONSUMER));
    assert_eq!(as_admin(&mut rig, remove(ARCHIVE_CONSUMER)), Ok(()));
    assert_listed(&mut rig, &[]);
    assert_eq!(holds(&mut rig), RetentionHolds::default());
}

#[test]
fn the_hold_leaves_its_legacy_name_when_it_is_claimed_under_the_new_one() {
    let mut rig = Rig::with(3, 3, archiving);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 20);
    for legacy in [
        claim_all(ARCHIVE_CONSUMER),
        claim(ARCHIVE_CONSUMER, ARCHIVE, true),
        advance(ARCHIVE_CONSUMER, 4),
    ] {
        assert_eq!(as_admin(&mut rig, legacy), Ok(()));
    }
    assert_eq!(as_admin(&mut rig, advance(ARCHIVE_HOLD, 9)), Ok(()));
    assert_listed(&mut rig, &[(ARCHIVE_CONSUMER, mark(9))]);
    assert_denied(&mut rig, advance(ARCHIVE_CONSUMER, 19));

    assert_eq!(as_admin(&mut rig, claim_all(ARCHIVE_HOLD)), Ok(()));
    assert_denied(&mut rig, advance(ARCHIVE_CONSUMER, 19));
    assert_eq!(as_admin(&mut rig, claim_all(ARCHIVE_HOLD)), Ok(()));
    assert!(holds(&mut rig).archives(LogId::DEFAULT).into_keys().eq([ARCHIVE_HOLD]));
    assert_eq!(rig.operate(0, advance(ARCHIVE_CONSUMER, 19)), Ok(()));
    assert_listed(&mut rig, &[(ARCHIVE_HOLD, mark(9)), (ARCHIVE_CONSUMER, mark(19))]);
}

#[test]
fn retention_spares_a_consumer_that_its_server_has_not_heard_of() {
    check_retention_with_late_metadata(Planted::NONE);
}

#[test]
#[should_panic(expected = "the consumer was acknowledged")]
fn retention_by_cached_consumers_is_detected() {
    check_retention_with_late_metadata(Planted::bug(NodeBug::TrimByCachedConsumers));
}

fn check_retention_with_late_metadata(planted: Planted) {
    let (mut rig, client) = with_unheard_consumer(planted, Some(1));
    client.grow(&mut rig, 1, 9);
    client.grow(&mut rig, 10, 10);
    rig.deliver_metadata(1);
    assert_eq!(rig.partition().start, mark(0), "the consumer was acknowledged");
    assert_eq!(rig.operate(0, advance("audit", 9)), Ok(()));
    assert_eq!(rig.partition().start, mark(9));
}

#[test]
fn an_operators_trim_spares_a_consumer_that_its_server_has_not_heard_of() {
    check_trim_with_late_metadata(Planted::NONE);
}

#[test]
#[should_panic(expected = "the consumer was acknowledged")]
fn an_operators_trim_by_cached_consumers_is_detected() {
    check_trim_with_late_metadata(Planted::bug(NodeBug::TrimByCachedConsumers));
}

fn check_trim_with_late_metadata(planted: Planted) {
    let (mut rig, client) = with_unheard_consumer(planted, None);
    client.grow(&mut rig, 1, 9);
    let conn = rig.dial(1);
    let request = trim(9, TrimOptions::default());
    rig.ask(1, conn, ClientRequest::Operate { call: 1000, request }, Bytes::new());
    rig.deliver_metadata(1);
    assert_eq!(rig.partition().start, Mark::NONE, "the consumer was acknowledged");
    let is_refusal = |(reply, _): &(ServerReply, Bytes)| {
        matches!(reply, ServerReply::Operated { call: 1000, result: Err(refusal) }
            if refusal.to_string().contains("\"audit\" still needs transaction 1"))
    };
    assert!(rig.heard.iter().any(is_refusal), "{:?}", rig.heard);
}

/// The first node coordinates, and has acknowledged a consumer that has applied the only transaction. The second node
/// serves the partition with a valid lease, but has not heard of that consumer.
fn with_unheard_consumer(planted: Planted, retained_bytes: Option<u64>) -> (Rig, Mounted) {
    let mut rig = Rig::with(2, 1, |config| {
        config.planted = planted;
        config.roles.server = config.node != NodeId(1);
        config.partition.retention.bytes = retained_bytes;
    });
    let client = Mounted::new(&mut rig);
    assert_eq!(client.owner, 1);
    client.grow(&mut rig, 0, 1);
    rig.delay_metadata(1);
    assert_eq!(rig.operate(0, advance("audit", 0)), Ok(()));
    (rig, client)
}

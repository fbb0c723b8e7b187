//! Pins the encoding of protocol 14 in both directions. The expected bytes and sentences are those of 0.1.5.

use std::time::Duration;

use super::*;
use crate::id::{
    ArchiveId, ClientId, CreationId, Epoch, Generation, Mark, MountId, PartitionId, ReplicaSet,
    SessionId, SetVersion, TransactionId,
};
use crate::log::lineage::Lineage;
use crate::wire::stalls::{PartitionStall, StallCause, StallReport, StalledClient};
use crate::wire::{
    AppendRefusal, ClusterView, FeedMode, HealthMeasurements, NodeHealth, NodeStatus,
    OperatorRefusal, OverLimit, PartitionStatus, ReadOnly, ReplicaRequest, ReplicaStage,
    ReplicaStatus, Shortage, Sickness, ToReplica, Version,
};

const HEALTH: &[u8] =
    &[1, 1, 2, 1, 3, 1, 2, 1, 4, 0, 1, 7, 0, 1, 5, 3, 6, 0, 1, 2, 9, 208, 168, 249, 253, 8];
const REPORT: &[u8] = &[1, 1, 115, 1, 105, 1, 0, 1, 17, 0, 3, 0, 1, 1, 101, 132, 212, 236, 160, 6];
const STALLED_CLIENTS: &[u8] =
    &[1, 1, 1, 115, 1, 105, 1, 0, 1, 17, 0, 3, 0, 1, 1, 101, 1, 1, 97, 138, 155, 224, 218, 8];
const SESSION: SessionId = SessionId { epoch: Epoch(1), server: NodeId(2), nonce: 3 };

#[track_caller]
fn check(message: Message, head: &[u8], payload: &[u8]) {
    let frame = encode(&message, Bytes::new());
    assert_eq!((&frame.head[..], &frame.payload[..]), (head, payload));
    assert_eq!(frame.open(Version::PREVIOUS), Ok((message, Bytes::new())));
}

fn with_text(before: &[u8], text: &str, after: &[u8]) -> Vec<u8> {
    [before, &encoded(text), after].concat()
}

fn report() -> StallReport {
    let stall = PartitionStall {
        partition: PartitionId(0),
        transaction: Some(TransactionId(17)),
        cause: StallCause::Failing,
        duration: Duration::from_secs(3),
        error: Some("e".to_owned()),
    };
    StallReport { service: "s".to_owned(), instance: "i".to_owned(), stalls: vec![stall] }
}

#[test]
fn reports_and_questions_are_attachments_of_other_requests() {
    let call = 7;
    let stalls_head = [&[5, 18][..], &[255; 9], &[1]].concat();
    let three = &attachment::encode(&3_u8)[..];
    let cases: [(_, &[u8], &[u8]); 6] = [
        (ClientRequest::Standing { call }, &[5, 18, 7], &[]),
        (ClientRequest::ReportStalls(report()), &stalls_head, REPORT),
        (ClientRequest::ReportUnreachable(NodeId(3)), &[5, 18, 0], three),
        (ClientRequest::IsConnected { call, client: ClientId(3) }, &[5, 18, 7], three),
        (ClientRequest::Consumers { call, confirm: None }, &[5, 12, 7], &[]),
        (ClientRequest::Consumers { call, confirm: Some(PartitionId(3)) }, &[5, 12, 7], three),
    ];
    for (request, head, payload) in cases {
        check(Message::Client(request), head, payload);
    }
}

#[test]
fn the_check_of_a_name_is_its_first_character() {
    let cases = [(NameCheck::Lookup, "a"), (NameCheck::Confirm, "?a"), (NameCheck::Always, "=a")];
    for (name_check, text) in cases {
        let id = Some(LogId(4));
        let request = ClientRequest::UseLog { name: "a".to_owned(), id, check: name_check };
        check(Message::Client(request), &with_text(&[5, 13], text, &[1, 4]), &[]);
    }
}

#[test]
fn the_deletion_of_a_log_is_an_archive_hold() {
    let change = HoldsChange::CancelDeletion { log: LogId(3), attempt: "b7".to_owned() };
    let head = with_text(&[5, 8, 7, 21, 3, 3], "__waltz.deletion.b7", &[0]);
    check(change_holds(7, change), &head, &[]);
}

#[test]
fn mounts_keep_their_numbers() {
    let partition = PartitionId(1);
    let mount = MountId(2);
    let request = ClientRequest::Mount {
        partition,
        generation: Generation(3),
        mount,
        after: Mark::NONE,
        mode: FeedMode::Records,
        credit: 4,
        log: Some(CreationId(5)),
    };
    check(Message::Client(request), &[5, 11, 1, 3, 2, 0, 1, 4, 1, 5], &[]);
    let reply = ServerReply::Mounted { partition, mount, session: SESSION, log: CreationId(5) };
    check(Message::Server(reply), &[6, 14, 1, 2, 1, 2, 3, 5], &[]);
}

#[test]
fn health_and_stalls_are_attachments_of_standing() {
    let seconds = Duration::from_secs;
    let sickness = Some(Sickness::Disk);
    let probation = Some(seconds(4));
    let health = HealthMeasurements {
        sickness,
        nodes: vec![NodeHealth { node: NodeId(3), sickness, probation, is_disk_stalled: true }],
        disk_wait: seconds(7),
        replica_lags: vec![(PartitionId(5), NodeId(3), seconds(6))],
        client_reports: vec![(NodeId(2), 9)],
    };
    let standing = NodeInfo {
        release: "1".to_owned(),
        keepers: [NodeId(1), NodeId(2)].into(),
        next_keepers: Some([NodeId(1)].into()),
        health,
        stalled_clients: vec![StalledClient { report: report(), sender: Some("a".to_owned()) }],
    };
    let head = &[6, 21, 7, 1, b'1', 2, 1, 2, 1, 1, 1];
    let reply = ServerReply::Standing { call: 7, standing };
    check(Message::Server(reply), head, &[HEALTH, STALLED_CLIENTS].concat());

    let reply = ServerReply::IsConnected { call: 7, is_connected: false };
    check(Message::Server(reply), &[6, 21, 7, 0, 0, 0], &attachment::encode(&false));
}

#[test]
fn small_attachments_keep_their_bytes() {
    assert_eq!(attachment::encode(&PartitionId(300))[..], [1, 172, 2, 186, 249, 178, 188, 4]);
    assert_eq!(attachment::encode(&false)[..], [1, 0, 209, 166, 245, 147, 5]);
    assert_eq!(attachment::encode(&true)[..], [1, 1, 210, 160, 219, 128, 10]);
    assert_eq!(
        attachment::encode(&ClientId(0x0123_4567_89ab_cdef))[..],
        [1, 239, 155, 175, 205, 248, 172, 209, 145, 1, 238, 184, 139, 199, 7]
    );
}

#[test]
fn a_damaged_attachment_is_ignored() {
    for index in 0..HEALTH.len() {
        let mut damaged = HEALTH.to_vec();
        damaged[index] ^= 1;
        assert_eq!(attachment::decode::<HealthMeasurements>(&damaged), None);
    }
}

#[test]
fn the_risk_to_request_names_is_an_attachment_of_lineages() {
    let lineage = Lineage::new(CreationId(8), vec![(CreationId(9), TransactionId(1).mark())]);
    for (are_names_at_risk, payload) in [(false, Bytes::new()), (true, attachment::encode(&true))] {
        let partitions = vec![(PartitionId(6), lineage.clone())];
        let lineages = Lineages { source: Some(ArchiveId(4)), partitions, are_names_at_risk };
        let reply = ServerReply::Lineages { call: 7, lineages };
        check(Message::Server(reply), &[6, 24, 7, 1, 4, 1, 6, 8, 1, 9, 2], &payload);
    }
}

#[test]
fn the_goal_of_a_replica_is_an_attachment() {
    let request = ToReplica {
        partition: PartitionId(4),
        creation: CreationId(5),
        session: SESSION,
        request: ReplicaRequest::Resume,
    };
    let goal = TransactionId(8).mark();
    let head = &[7, 4, 5, 1, 2, 3, 7];
    check(Message::ToReplica(request.clone()), head, &[]);
    check(Message::ToReplicaWithGoal { request, goal }, head, &attachment::encode(&goal));
}

#[test]
fn stages_and_conditions_are_words_in_a_string() {
    let replica = ReplicaStatus {
        node: NodeId(1),
        storage: None,
        counts: true,
        stage: ReplicaStage::Joined,
        shortage: Some(Shortage::AtQuota),
        last: Mark::NONE,
        low_water: Mark::NONE,
        damaged: 0,
        wiped: false,
    };
    let partition = PartitionStatus {
        partition: PartitionId(2),
        session: None,
        open: true,
        committed: Mark::NONE,
        start: Mark::NONE,
        version: SetVersion(3),
        members: ReplicaSet(Vec::new()),
        target: None,
        replicas: vec![replica],
        consumers: Vec::new(),
        is_sealed: true,
        is_being_deleted: true,
        is_recovery_blocked: true,
    };
    let status = NodeStatus {
        node: NodeId(1),
        cluster: ClusterView { partitions: Vec::new(), nodes: Vec::new() },
        partitions: vec![partition],
        coordinator: true,
        protocol: Version::PREVIOUS,
    };
    let head = |state| {
        let before = [6, 10, 7, 1, 0, 0, 1, 2, 0, 1, 0, 0, 3, 0, 0, 1, 1, 0, 1];
        with_text(&before, state, &[0, 0, 0, 0, 0, 1])
    };
    let state = "joined, at its quota, sealed, being deleted, recovery blocked";
    check(Message::Server(ServerReply::Status { call: 7, status }), &head(state), &[]);
    assert!(decode(&head("dancing"), Bytes::new()).is_err());
}

#[test]
fn refusals_of_appends_are_sentences() {
    let over = AppendRefusal::OverLimit;
    let cases = [
        (over(OverLimit::Record { bytes: 9, limit: 8 }), "9 bytes; the server takes 8"),
        (
            over(OverLimit::Group { bytes: 9, limit: 8 }),
            "9 bytes in an atomic group; the server takes 8",
        ),
        (over(OverLimit::Locks { locks: 9, limit: 8 }), "9 locks; the server takes 8"),
        (over(OverLimit::Condition), "its condition has too many alternatives, events and locks"),
        (
            AppendRefusal::ReadOnly(ReadOnly::BeingRestored),
            "the cluster is a copy of an archive, and takes no appends until `waltz restore` has ended",
        ),
        (
            AppendRefusal::ReadOnly(ReadOnly::Sealed),
            "the cluster is sealed, because another cluster replaces it: append there, or run \
             `waltz admin cluster seal --undo`",
        ),
        (
            AppendRefusal::ReadOnly(ReadOnly::BeingDeleted),
            "the log is being deleted. If `waltz admin log delete` was interrupted, run it \
             again, or add --cancel to keep the log",
        ),
        (AppendRefusal::Other("anything else".to_owned()), "anything else"),
    ];
    for (reason, sentence) in cases {
        let partition = PartitionId(1);
        let reply =
            ServerReply::AppendRefused { partition, mount: MountId(2), first: 3, last: 4, reason };
        check(Message::Server(reply), &with_text(&[6, 6, 1, 2, 3, 4, 1], sentence, &[]), &[]);
    }
}

#[test]
fn some_refusals_of_admin_requests_are_sentences() {
    let operated =
        |refusal| Message::Server(ServerReply::Operated { call: 7, result: Err(refusal) });
    for (refusal, sentence) in [
        (OperatorRefusal::NoRoom, "too few of the partition's disks have room"),
        (OperatorRefusal::GroupFenced, "another node coordinates this consumer group"),
    ] {
        check(operated(refusal), &with_text(&[6, 11, 7, 1, 16], sentence, &[]), &[]);
    }
    check(operated(OperatorRefusal::NoCopy), &[6, 11, 7, 1, 40], &[]);
}

//! Short synthetic traces for tests, which follow one record through a server and a replica.

use bytes::{Bytes, BytesMut};
use waltz_core::cluster::MissingReplicas;
use waltz_core::diagnostics::measure::{
    Connections, Measurements, MountMeasurements, PartitionCounts, PartitionMeasurements,
    ReplicaProgress, ServingState, StorageMeasurements, StoredReplica,
};
use waltz_core::id::{
    ClientId, CreationId, Epoch, Generation, Mark, MountId, NodeId, PartitionId, ReplicaSet, ReqId,
    SessionId, SetVersion, TransactionId,
};
use waltz_core::journal::EntryHead;
use waltz_core::limits::Limits;
use waltz_core::log::SetChange;
use waltz_core::record::{Labels, NewRecord, RecordView, append_with_id};
use waltz_core::text::lists::LogNames;
use waltz_core::time::Time;
use waltz_core::wire::{
    ClientRequest, Frame, FromReplica, Message, ReplicaAnswer, ReplicaRequest, ServerReply,
    ToReplica,
};

use crate::{About, Event, Kind, Notes, Timeline, frame};

pub(crate) const P0: PartitionId = PartitionId(0);
pub(crate) const SESSION: SessionId = SessionId { epoch: Epoch(1), server: NodeId(1), nonce: 5 };

impl Timeline {
    /// The number of the first event with these words.
    pub(crate) fn number_of(&self, words: &str) -> usize {
        let found = self.events().iter().position(|event| event.text.contains(words));
        found.unwrap_or_else(|| panic!("no event says {words:?}"))
    }
}

/// A moment: so many microseconds.
fn at(micros: u64) -> Time {
    Time(micros * 1_000)
}

/// The record of one attempt, as a client sends it.
fn record(sequence: u64) -> Bytes {
    let req_id = ReqId { client: ClientId(1), generation: Generation(1), partition: P0, sequence };
    let record = NewRecord {
        req_id,
        header: 0,
        computed_at: Mark::NONE,
        locks: &[],
        labels: Labels::NONE,
        data: b"data",
    };
    let mut bytes = BytesMut::new();
    record.encode(&Limits::default(), &mut bytes).expect("it is small");
    bytes.freeze()
}

/// The same as a transaction.
fn run(id: u64) -> Bytes {
    let draft = record(id);
    let mut run = BytesMut::new();
    let view = RecordView::parse(&draft).expect("it is valid").0;
    append_with_id(&view, TransactionId(id), None, &mut run);
    run.freeze()
}

fn to_replica(id: u64) -> Frame {
    let request =
        ReplicaRequest::Append { first: TransactionId(id), count: 1, committed: Mark::NONE };
    let message = ToReplica { partition: P0, creation: CreationId(1), session: SESSION, request };
    Message::ToReplica(message).with(run(id))
}

fn acked(id: u64) -> Frame {
    let answer = ReplicaAnswer::Acked { last: Mark::at(TransactionId(id)) };
    let message = FromReplica { partition: P0, session: SESSION, answer };
    Message::FromReplica(message).with(Bytes::new())
}

fn send(notes: &mut Notes, micros: u64, connection: u64, from: &str) {
    let from = notes.lane(from);
    notes.send(at(micros), connection, from);
}

pub(crate) fn receive(
    notes: &mut Notes,
    micros: u64,
    connection: u64,
    ends: (&str, &str),
    message: &Frame,
) {
    let from = notes.lane(ends.0);
    let to = notes.lane(ends.1);
    let (text, kind, about) = frame(message);
    let event = Event::new(at(micros), kind, text).on(to).with(from).about(about);
    notes.add(Event { connection: Some(connection), ..event });
}

/// What a node says of its replica, and as a server of the other one.
fn measured(last: u64, serves: Option<u64>) -> Measurements {
    let last = Mark::before(TransactionId(last));
    let replica = StoredReplica {
        partition: P0,
        last,
        low_water: Mark::NONE,
        damaged: 0,
        bytes: 0,
        is_over_quota: false,
    };
    let served = serves.map(|lag| PartitionMeasurements {
        partition: P0,
        state: ServingState::Open,
        has_quorum: true,
        counts: PartitionCounts::default(),
        committed: Mark::NONE,
        sequenced: last,
        start: Mark::NONE,
        in_flight_bytes: 0,
        lock_changes: 0,
        mounts: MountMeasurements::default(),
        replicas: vec![ReplicaProgress { node: NodeId(2), has_joined: true, counts: true, lag }],
        consumers: Vec::new(),
    });
    Measurements {
        is_registered: true,
        is_synced: true,
        controls: false,
        names: LogNames::default(),
        cluster_partitions: 1,
        missing_replicas: MissingReplicas::default(),
        is_suspect: false,
        is_stopped: false,
        connections: Connections::default(),
        partitions: served.into_iter().collect(),
        recent_bytes: 0,
        replicas: vec![replica],
        catching_up: Vec::new(),
        stalled_clients: Vec::new(),
        health: Default::default(),
        storage: StorageMeasurements::default(),
    }
}

/// A record is appended, acknowledged by a replica, and shown.
fn acknowledgement(is_early: bool) -> Notes {
    let mut notes = Notes::default();
    let client = notes.lane("service-1");
    let server = notes.lane("n1");
    let replica = notes.lane("n2");
    let set = SetChange::initial(SetVersion::FIRST, ReplicaSet(Vec::new()));
    let create = EntryHead::Create { partition: P0, creation: CreationId(1), set };
    notes.durable(at(1), replica, &create);
    notes.measure(at(1), replica, &measured(0, None));
    send(&mut notes, 2, 1, "service-1");
    let request =
        ClientRequest::Append { partition: P0, mount: MountId(1), session: SESSION, count: 1 };
    receive(&mut notes, 3, 1, ("service-1", "n1"), &Message::Client(request).with(record(0)));
    send(&mut notes, 3, 2, "n1");
    notes.measure(at(3), server, &measured(1, Some(1)));
    receive(&mut notes, 4, 2, ("n1", "n2"), &to_replica(0));
    notes.measure(at(4), replica, &measured(1, None));
    if !is_early {
        let session = SESSION;
        let first = TransactionId(0);
        let low_water = Mark::NONE;
        let records = EntryHead::Records { partition: P0, session, first, count: 1, low_water };
        notes.durable(at(5), replica, &records);
    }
    send(&mut notes, 5, 2, "n2");
    receive(&mut notes, 6, 2, ("n2", "n1"), &acked(0));
    send(&mut notes, 6, 1, "n1");
    notes.measure(at(6), server, &measured(1, Some(0)));
    let partition = P0;
    let mount = MountId(1);
    let first = TransactionId(0);
    let feed = ServerReply::Feed { partition, mount, first, count: 1 };
    receive(&mut notes, 9, 1, ("n1", "service-1"), &Message::Server(feed).with(run(0)));
    let shown = Event::new(at(9), Kind::Client, "is shown p0 0".to_owned()).on(client);
    notes.add(shown.about(About::transaction(P0, first)));
    notes
}

/// A replica acknowledges what is on its disk.
pub(crate) fn valid_acknowledgement() -> Timeline {
    acknowledgement(false).finish()
}

/// A replica acknowledges what is not on its disk, and that breaks a promise.
pub(crate) fn early_acknowledgement() -> Timeline {
    let mut notes = acknowledgement(true);
    notes.accuse(at(9), "promise 2: p0 0 was shown while 0 disks held it; 1 must");
    notes.finish()
}

/// An assertion fails, and names no transaction.
pub(crate) fn panic() -> Timeline {
    let mut notes = acknowledgement(false);
    notes.accuse(at(9), "a panic: assertion failed");
    notes.finish()
}

/// Two transactions go to one replica, which loses power; another host has nothing to do with them.
pub(crate) fn two_transactions() -> Timeline {
    let mut notes = Notes::default();
    receive(&mut notes, 1, 2, ("n1", "n2"), &to_replica(0));
    receive(&mut notes, 2, 2, ("n1", "n2"), &to_replica(1));
    receive(&mut notes, 3, 2, ("n1", "n2"), &Message::Ping.with(Bytes::new()));
    for (name, text) in [("n2", "loses power"), ("n3", "is killed")] {
        let host = notes.lane(name);
        notes.add(Event::new(at(4), Kind::Crash, text.to_owned()).on(host));
    }
    receive(&mut notes, 5, 2, ("n2", "n1"), &acked(1));
    receive(&mut notes, 6, 2, ("n2", "n1"), &acked(2));
    notes.finish()
}

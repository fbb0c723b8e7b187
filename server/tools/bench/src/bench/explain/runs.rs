//! Extracts from flight recordings how long each run (batch of records) spent in each stage.
//!
//! Each duration is measured within one node, so clocks are never compared. A run is identified by its first record,
//! which has waited longest.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use waltz_client::{PartitionId, TransactionId};
use waltz_core::diagnostics::recorder::{Played, Replay};
use waltz_core::id::{ClientId, Mark};
use waltz_core::io::{Effect, Input, Ticket};
use waltz_core::journal::EntryHead;
use waltz_core::record::parse;
use waltz_core::time::Time;
use waltz_core::wire::{ClientRequest, Frame, Message, ReplicaAnswer, ServerReply};

/// The one that is appended to.
const PARTITION: PartitionId = PartitionId(0);

/// When a run got how far, counted from when its server took its first record in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Way {
    pub(super) records: u32,
    /// It left for the server's journal and the other replicas.
    pub(super) sent: Duration,
    pub(super) durable: Option<Duration>,
    /// The first other replica had answered.
    pub(super) answered: Option<Duration>,
    pub(super) committed: Option<Duration>,
}

/// What all nodes tell, by the first ids of runs.
#[derive(Debug, Default)]
pub(super) struct Runs {
    pub(super) ways: BTreeMap<TransactionId, Way>,
    /// How long the disks of other replicas took, from when these took a run in.
    pub(super) replica_disks: BTreeMap<TransactionId, Vec<Duration>>,
}

/// What one node waits for.
#[derive(Debug, Default)]
struct Waits {
    /// The first sequence of each frame of appends and when it came, by the sequence after its last one.
    frames: BTreeMap<(ClientId, u64), (u64, Time)>,
    /// When its own runs began.
    began: BTreeMap<TransactionId, Time>,
    /// Runs in its journal, and when they were given to it.
    written: VecDeque<(Ticket, TransactionId, Time)>,
    unanswered: VecDeque<TransactionId>,
    uncommitted: VecDeque<TransactionId>,
}

/// Who has appended the first of these records, and with which sequence.
fn first_attempt(records: &[u8]) -> Option<(ClientId, u64)> {
    let attempt = parse(records).next()?.ok()?.req_id();
    Some((attempt.client, attempt.sequence))
}

impl Runs {
    /// Adds what one node has recorded.
    pub(super) fn add(&mut self, replay: Replay) {
        let mut waits = Waits::default();
        for played in replay {
            let Played::Input(step) = played else { continue };
            self.take_input(step.now, &step.input, &mut waits);
            for effect in &step.effects {
                self.take_effect(step.now, effect, &mut waits);
            }
        }
    }

    /// Forgets the runs before those with the last so many records.
    pub(super) fn keep_last(&mut self, records: u64) {
        let end = self.ways.last_key_value().map_or(0, |(id, way)| id.0 + u64::from(way.records));
        self.ways = self.ways.split_off(&TransactionId(end.saturating_sub(records)));
    }

    fn take_input(&mut self, now: Time, input: &Input, waits: &mut Waits) {
        match input {
            Input::Received { frame, .. } => match Message::decode(&frame.head) {
                Ok(Message::Client(ClientRequest::Append { count, .. })) => {
                    if let Some((client, first)) = first_attempt(&frame.payload) {
                        waits.frames.insert((client, first + u64::from(count)), (first, now));
                    }
                }
                Ok(Message::FromReplica(answer)) if answer.partition == PARTITION => {
                    let ReplicaAnswer::Acked { last } = answer.answer else { return };
                    while let Some(id) = waits.unanswered.pop_front_if(|id| last.includes(*id)) {
                        self.way(id).answered = Some(now.since(waits.began[&id]));
                    }
                }
                _ => {}
            },
            Input::Durable { up_to, .. } => {
                while let Some((_, id, at)) = waits.written.pop_front_if(|one| one.0 <= *up_to) {
                    match waits.began.get(&id) {
                        Some(began) => self.way(id).durable = Some(now.since(*began)),
                        None if waits.frames.is_empty() => {
                            self.replica_disks.entry(id).or_default().push(now.since(at));
                        }
                        // Its first record came before the recording began.
                        None => {}
                    }
                }
            }
            _ => {}
        }
    }

    fn take_effect(&mut self, now: Time, effect: &Effect, waits: &mut Waits) {
        match effect {
            Effect::Append { entry, ticket } => {
                let EntryHead::Records { partition: PARTITION, first, count, .. } = entry.head
                else {
                    return;
                };
                waits.written.push_back((*ticket, first, now));
                let Some(began) = first_attempt(&entry.body).and_then(|one| waits.came(one)) else {
                    return;
                };
                waits.began.insert(first, began);
                waits.unanswered.push_back(first);
                waits.uncommitted.push_back(first);
                let way = Way { records: count, sent: now.since(began), ..Way::default() };
                self.ways.insert(first, way);
            }
            Effect::Send { frame, .. } => {
                let Some(fed) = fed(frame) else { return };
                while let Some(id) = waits.uncommitted.pop_front_if(|id| fed.includes(*id)) {
                    self.way(id).committed = Some(now.since(waits.began[&id]));
                }
            }
            _ => {}
        }
    }

    fn way(&mut self, first: TransactionId) -> &mut Way {
        self.ways.get_mut(&first).expect("a run that has begun has its way")
    }
}

impl Waits {
    /// When the frame with this record came, if that was recorded.
    fn came(&self, (client, sequence): (ClientId, u64)) -> Option<Time> {
        let (_, (first, came)) =
            self.frames.range((client, sequence + 1)..=(client, u64::MAX)).next()?;
        (*first <= sequence).then_some(*came)
    }
}

/// How far a frame feeds a client.
fn fed(frame: &Frame) -> Option<Mark> {
    match Message::decode(&frame.head) {
        Ok(Message::Server(ServerReply::Skipped { partition: PARTITION, upto, .. })) => Some(upto),
        Ok(Message::Server(ServerReply::Feed { partition: PARTITION, first, count, .. })) => {
            Some(Mark::before(TransactionId(first.0 + u64::from(count))))
        }
        _ => None,
    }
}

//! The uncommitted changes of a round, and the transactions in which they are appended.
//!
//! Consecutive decisions on the same keys share a transaction. A decision on other keys gets its own, because readers rely
//! on `key.N` being the decision's key number `N`. Several transactions are appended as one atomic group, since each may
//! depend on the earlier ones. As for the decisions of a trial, readers see them as separate transactions.

use std::sync::Arc;

use waltz_protocol::id::{Mark, TransactionId};

use super::attachments::{Attachments, Subject};
use super::engine::Engine;
use super::format;
use super::model::{Change, Model};
use super::queue::{Jobs, Queued};
use crate::values::batch::Batch;
use crate::values::context::AppendRequest;
use crate::values::planted::ClientBug;
use crate::values::shared_group::label_parts;

/// A round takes no further decision once its transactions would be longer than this.
const ROUND_BYTES: usize = 256 << 10;
/// What a change takes in a batch beside its data.
const CHANGE_BYTES: usize = 8;
/// More than a transaction takes for its header and event, and more than it takes for the lock and label of a key.
const OVERHEAD_BYTES: usize = 96;

/// One transaction.
struct Part {
    keys: Arc<[String]>,
    /// The index of each key among those of the round.
    entities: Vec<usize>,
    batch: Batch,
    bytes: usize,
}

pub(super) struct Changes<M: Model> {
    parts: Vec<Part>,
    /// An estimate of the size of all transactions.
    bytes: usize,
    /// The state after the changes, for each entity of the round that has any.
    pub(super) states: Vec<Option<M::State>>,
    /// Set only if the round has a single decision.
    pub(super) attachments: Option<Attachments>,
}

impl<M: Model> Changes<M> {
    pub(super) fn none(entities: usize) -> Self {
        let states = (0..entities).map(|_| None).collect();
        Self { parts: Vec::new(), bytes: 0, states, attachments: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    pub(super) fn has_room_for(&self, keys: &[String], changes: &[Change]) -> bool {
        self.bytes + self.overhead(keys) + bytes_of(changes) <= ROUND_BYTES
    }

    fn continues(&self, keys: &[String]) -> bool {
        self.parts.last().is_some_and(|part| *part.keys == *keys)
    }

    fn overhead(&self, keys: &[String]) -> usize {
        match self.continues(keys) {
            true => 0,
            false => keys.iter().fold(OVERHEAD_BYTES, |sum, key| sum + OVERHEAD_BYTES + key.len()),
        }
    }

    /// Adds the changes of the round's next decision.
    pub(super) fn push(&mut self, queued: &Queued<M>, changes: &[Change]) {
        if changes.is_empty() {
            return;
        }
        let keys = &queued.job.keys;
        let bytes = bytes_of(changes);
        self.bytes += self.overhead(keys) + bytes;
        if !self.continues(keys) {
            let entities = queued.entities.clone();
            self.parts.push(Part { keys: keys.clone(), entities, batch: Batch::new(), bytes: 0 });
        }
        let part = self.parts.last_mut().expect("it was there or has been added");
        changes.iter().for_each(|(entity, data)| _ = part.batch.push(*entity as u32, data));
        part.bytes += bytes;
    }

    /// Returns what has to be appended for these decisions, if anything. `subject` is that of the first decision.
    pub(super) fn take_request(
        &mut self,
        engine: &Engine<M>,
        jobs: &Jobs<M>,
        subject: &Subject,
    ) -> Option<AppendRequest> {
        if let Some(attachments) = self.attachments.take() {
            let batch = self.parts.first_mut().map(|part| std::mem::take(&mut part.batch));
            return attachments.into_request(batch, subject);
        }
        let is_group = self.parts.len() > 1;
        let requests = self.parts.iter_mut().map(|part| {
            let batch = std::mem::take(&mut part.batch);
            let mut request = format::changing(engine.model.kind(), &part.keys, batch);
            if is_group {
                label_parts(&mut request.draft);
            }
            request
        });
        let mut request = requests.reduce(AppendRequest::followed_by)?;
        // A decision without changes has no transaction, but its answer also needs its entities to be current.
        let mut is_locked =
            vec![engine.planted.has(ClientBug::EntityReadsUnlocked); self.states.len()];
        self.parts.iter().flat_map(|part| &part.entities).for_each(|it| is_locked[*it] = true);
        for queued in jobs {
            for (entity, key) in queued.entities.iter().zip(&*queued.job.keys) {
                if !std::mem::replace(&mut is_locked[*entity], true) {
                    request = request.read_lock(engine.name(key).exact_lock());
                }
            }
        }
        Some(request)
    }

    /// Takes the id of the first transaction. Lists each entity of each transaction, with that transaction's mark and size.
    pub(super) fn committed(&self, first: TransactionId) -> Vec<(usize, Mark, usize)> {
        let entities = (first.0..).zip(&self.parts).flat_map(|(id, part)| {
            part.entities.iter().map(move |entity| (*entity, TransactionId(id).mark(), part.bytes))
        });
        entities.collect()
    }
}

fn bytes_of(changes: &[Change]) -> usize {
    changes.iter().map(|(_, data)| CHANGE_BYTES + data.len()).sum()
}

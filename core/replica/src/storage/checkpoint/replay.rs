//! Replays a journal, from its first entry or from a checkpoint in it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use waltz_io::journal::{EntryHead, Place};
use waltz_protocol::coordinator::{Change, Snapshot};
use waltz_protocol::id::{CheckpointNumber, PartitionId, TransactionId};

use super::parts::Part;
use super::{Complete, Taken};
use crate::journal::FoundEntry;
use crate::storage::decide::Hosted;
use crate::storage::inconsistency::Inconsistency;
use crate::storage::index::Body;
use crate::storage::{ReplayError, Replica, Storage};

/// What a replayed entry means for the node's other components.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replayed {
    /// The entry does not concern other components.
    Taken,
    /// Replay restarts from a checkpoint, so the state from earlier entries must be discarded.
    Restarted,
    /// The coordinator's state at this point.
    Coordinator(Snapshot),
    /// The coordinator's next change.
    Change(Change),
}

/// The replay started after the journal's beginning, and found no complete and valid checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the journal's oldest segments were released, and no complete and valid checkpoint is in \
     those that are left; bring the node back as a new replica with an empty journal"
)]
pub struct NoCheckpoint;

/// Which entries the replay applies.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
enum Mode {
    /// The state is complete, so all entries are applied and checkpoints are ignored.
    #[default]
    Whole,
    /// Entries are skipped until a checkpoint starts.
    Waiting,
    /// A checkpoint is being loaded.
    Loading(Loading),
}

/// The progress of loading a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Loading {
    number: CheckpointNumber,
    parts: u32,
    lacks_coordinator: bool,
    /// The replicas whose state has not been loaded yet.
    lacks: BTreeSet<PartitionId>,
    /// The replica whose run index is being loaded, the next expected id, and the end of the index.
    index: Option<(PartitionId, TransactionId, TransactionId)>,
}

/// A checkpoint that the replay is passing through, whether or not it loads it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Seen {
    begun: Complete,
    parts: u32,
    /// The journal bytes replayed since the checkpoint started.
    bytes: u64,
    taken: Taken,
}

/// The state of a replay in progress.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(in crate::storage) struct Replay {
    mode: Mode,
    seen: Option<Seen>,
    taken: Taken,
    /// The bytes of the current segment that the entries replayed so far do not use.
    room: u64,
}

impl Storage {
    /// Starts a replay pass and discards all earlier state. If `checkpoint` is true, the journal's beginning was
    /// released or is skipped, and entries are ignored until a checkpoint starts.
    pub fn begin_replay(&mut self, checkpoint: bool) {
        *self = Self::new(self.limits, self.planted);
        self.replay.mode = if checkpoint { Mode::Waiting } else { Mode::Whole };
    }

    /// Whether the replayed state is complete: the replay started at the journal's first entry, or has loaded a
    /// complete and valid checkpoint.
    pub fn is_replay_founded(&self) -> bool {
        self.replay.mode == Mode::Whole
    }

    /// The segment at which a later replay may start: where the second newest valid checkpoint starts, or the only one.
    /// `None` if there is no valid checkpoint.
    pub fn replay_from(&self) -> Option<u32> {
        self.checkpoints.replay_from()
    }

    /// Notes that the following entries are from a new segment with a file size of `bytes`.
    pub fn replay_segment(&mut self, bytes: u32) {
        self.count_room();
        self.replay.room = bytes.into();
    }

    /// Applies an entry that recovery found.
    ///
    /// # Errors
    /// When the entry does not follow from those before it.
    pub fn replay(&mut self, entry: &FoundEntry<'_>) -> Result<Replayed, ReplayError> {
        let FoundEntry { ref head, place, body, is_damaged } = *entry;
        let bytes = place.map_or(super::HEAD_BYTES, |place| self.replay.taken.add(place));
        self.count_replayed(bytes);
        match head {
            EntryHead::Checkpoint { number, part } => {
                let intact = place.filter(|_| !is_damaged);
                self.see_part(*number, *part, intact);
                return self.take_part(*number, *part, body, intact.is_some());
            }
            EntryHead::CheckpointEnd { number, parts } => {
                self.see_end(*number, *parts);
                self.take_end(*number, *parts);
                return Ok(Replayed::Taken);
            }
            _ => {}
        }
        // Remember the damage even if the entry is skipped, because a later checkpoint may refer to its body.
        if is_damaged {
            self.damaged_places.extend(place);
        }
        if !self.replay.mode.counts(head) {
            return Ok(Replayed::Taken);
        }
        if let EntryHead::Coordinator(change) = head {
            return Ok(Replayed::Change(change.clone()));
        }
        self.fold(head, place.map_or(Body::Missing, Body::At))?;
        Ok(Replayed::Taken)
    }

    /// Finishes the replay after the last entry.
    ///
    /// # Errors
    /// When a checkpoint was needed and none was loaded. For a suspect journal this is no error: the node then has no
    /// replicas.
    pub fn end_replay(&mut self) -> Result<(), NoCheckpoint> {
        self.count_room();
        match std::mem::take(&mut self.replay).mode {
            Mode::Whole => Ok(()),
            Mode::Waiting | Mode::Loading(_) if self.suspect => {
                self.hosted.clear();
                Ok(())
            }
            Mode::Waiting | Mode::Loading(_) => Err(NoCheckpoint),
        }
    }

    /// Counts the unused rest of a segment as written. Every restart begins a new segment, so a node that restarts
    /// often and writes little would otherwise fill its disk before a checkpoint is due.
    fn count_room(&mut self) {
        self.count_replayed(self.replay.room);
    }

    fn count_replayed(&mut self, bytes: u64) {
        self.replay.room = self.replay.room.saturating_sub(bytes);
        self.checkpoints.count(bytes);
        if let Some(seen) = &mut self.replay.seen {
            seen.bytes += bytes;
        }
    }

    /// Tracks the parts of a checkpoint, to learn where valid checkpoints start. `intact` is `None` for a damaged part.
    fn see_part(&mut self, number: CheckpointNumber, part: u32, intact: Option<Place>) {
        self.checkpoints.found(number);
        self.replay.seen = match (self.replay.seen, intact) {
            (_, Some(place)) if part == 0 => {
                let mut taken = Taken::default();
                let begun = Complete { number, segment: place.segment, bytes: taken.add(place) };
                Some(Seen { begun, parts: 1, bytes: 0, taken })
            }
            (Some(mut seen), Some(place)) if (seen.begun.number, seen.parts) == (number, part) => {
                seen.begun.bytes += seen.taken.add(place);
                Some(Seen { parts: part + 1, ..seen })
            }
            _ => None,
        };
    }

    fn see_end(&mut self, number: CheckpointNumber, parts: u32) {
        let seen = self.replay.seen.take();
        if let Some(Seen { begun, bytes, .. }) =
            seen.filter(|seen| (seen.begun.number, seen.parts) == (number, parts))
        {
            self.checkpoints.completed(begun, bytes);
        }
    }

    /// Loads a checkpoint part, if the replay needs a checkpoint. If a part is missing or damaged, the checkpoint is
    /// abandoned and the replay waits for the next checkpoint.
    fn take_part(
        &mut self,
        number: CheckpointNumber,
        part: u32,
        body: &[u8],
        is_intact: bool,
    ) -> Result<Replayed, ReplayError> {
        let loading = match std::mem::replace(&mut self.replay.mode, Mode::Waiting) {
            Mode::Whole => {
                self.replay.mode = Mode::Whole;
                return Ok(Replayed::Taken);
            }
            Mode::Waiting => None,
            Mode::Loading(loading) => Some(loading),
        };
        let Some(decoded) = Part::decode(body).filter(|_| is_intact) else {
            return Ok(Replayed::Taken);
        };
        match (decoded, loading) {
            (Part::Begin { partitions }, _) if part == 0 => {
                self.hosted.clear();
                let loading = Loading {
                    number,
                    parts: 1,
                    lacks_coordinator: true,
                    lacks: partitions,
                    index: None,
                };
                self.replay.mode = Mode::Loading(loading);
                Ok(Replayed::Restarted)
            }
            (decoded, Some(mut loading)) if (loading.number, loading.parts) == (number, part) => {
                loading.parts += 1;
                let Some(replayed) = self.load(&mut loading, decoded)? else {
                    return Ok(Replayed::Taken);
                };
                self.replay.mode = Mode::Loading(loading);
                Ok(replayed)
            }
            _ => Ok(Replayed::Taken),
        }
    }

    /// Applies a checkpoint part. Returns `None` if the part is out of order.
    fn load(&mut self, loading: &mut Loading, part: Part) -> Result<Option<Replayed>, ReplayError> {
        match part {
            Part::Begin { .. } => Ok(None),
            Part::Coordinator(snapshot) => {
                loading.lacks_coordinator = false;
                Ok(Some(Replayed::Coordinator(snapshot)))
            }
            Part::Replica { state, end } => {
                let partition = state.partition;
                if !loading.lacks.remove(&partition) || loading.index.is_some() {
                    return Ok(None);
                }
                let hosted = Hosted::new(Replica::restored(state));
                self.hosted.insert(partition, Box::new(hosted));
                let next = TransactionId::FIRST;
                loading.index = (next < end).then_some((partition, next, end));
                Ok(Some(Replayed::Taken))
            }
            Part::Runs { partition, part } => {
                let Some((of, next, end)) = loading.index.take() else { return Ok(None) };
                if (of, next) != (partition, part.from) || part.to <= next || part.to > end {
                    return Ok(None);
                }
                let to = part.to;
                let hosted = self.hosted.get_mut(&partition);
                let hosted = hosted.ok_or(Inconsistency::NotCreated.at(partition))?;
                hosted.replica.load(part);
                if to < end {
                    loading.index = Some((partition, to, end));
                } else {
                    hosted.replica.loaded()?;
                }
                Ok(Some(Replayed::Taken))
            }
        }
    }

    fn take_end(&mut self, number: CheckpointNumber, parts: u32) {
        self.replay.mode = match std::mem::replace(&mut self.replay.mode, Mode::Waiting) {
            Mode::Loading(loading)
                if (loading.number, loading.parts) == (number, parts) && loading.is_complete() =>
            {
                Mode::Whole
            }
            Mode::Loading(_) | Mode::Waiting => Mode::Waiting,
            Mode::Whole => Mode::Whole,
        };
    }
}

impl Mode {
    /// Whether the entry is to be applied in this mode.
    fn counts(&self, head: &EntryHead) -> bool {
        match self {
            Self::Whole => true,
            Self::Waiting => false,
            Self::Loading(_) if *head == EntryHead::Enroll => true,
            Self::Loading(loading) => match head.partition() {
                Some(partition) => !loading.lacks.contains(&partition),
                None => !loading.lacks_coordinator,
            },
        }
    }
}

impl Loading {
    fn is_complete(&self) -> bool {
        !self.lacks_coordinator && self.lacks.is_empty() && self.index.is_none()
    }
}

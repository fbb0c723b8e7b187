//! Writes checkpoints, verifies them by reading them back, and releases the journal segments that they make obsolete.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::journal::{Entry, EntryHead, Place};
use waltz_io::{Context, Effect, Ticket};
use waltz_protocol::codec::crc::crc32c;
use waltz_protocol::coordinator::SnapshotSource;
use waltz_protocol::id::{CheckpointNumber, Mark, PartitionId, TransactionId};
use waltz_protocol::planted::PlantedBug;
use waltz_protocol::report::Level;

use super::parts::Part;
use super::{BATCH_BYTES, Complete, HEAD_BYTES, Taken};
use crate::storage::reads::Wanted;
use crate::storage::{CheckpointConfig, Owner, Replica, Storage};

/// A part on its way to the disk, or there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct WrittenPart {
    ticket: Ticket,
    bytes: u32,
    checksum: u32,
    place: Option<Place>,
}

impl WrittenPart {
    /// What it costs to write or to read it, roughly.
    fn cost(&self) -> u64 {
        HEAD_BYTES + u64::from(self.bytes)
    }
}

/// The bytes of records in each segment, of those that a checkpoint told of. Whatever was written
/// since it began lies in later segments, and what was moved or given up since only makes them
/// fewer: the lowest segment here bounds those that are needed from below.
type Live = BTreeMap<u32, u64>;

/// A replica's index, as far as it was told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Cursor {
    partition: PartitionId,
    next: TransactionId,
    end: TransactionId,
}

/// A checkpoint that is being written.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Writing {
    number: CheckpointNumber,
    parts: Vec<WrittenPart>,
    /// How many of the parts have places, and what the others cost.
    placed: usize,
    awaited_bytes: u64,
    /// It was due by itself, and no records were being moved: what it tells of is where they stay.
    may_begin_moving: bool,
    is_coordinator_told: bool,
    replicas: BTreeSet<PartitionId>,
    cursor: Option<Cursor>,
    live: Live,
}

/// A checkpoint that is written, until every part was read back.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Reading {
    number: CheckpointNumber,
    parts: Vec<WrittenPart>,
    may_begin_moving: bool,
    live: Live,
    /// Its end; nothing is read before that is durable.
    end: Ticket,
    next: usize,
    /// The read that is in flight, and of how many parts from the next one on.
    under_way: Option<(Ticket, usize)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
enum Stage {
    #[default]
    Idle,
    Writing(Writing),
    Reading(Reading),
}

/// What there is of checkpoints, and when the next one is due.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(in crate::storage) struct Checkpoints {
    config: CheckpointConfig,
    /// What was given to the journal since the last checkpoint began.
    bytes: u64,
    /// What the newest complete one took.
    last_bytes: u64,
    /// The number of the last one that began.
    last: Option<CheckpointNumber>,
    stage: Stage,
    /// So many are due, however little was written.
    hastened: u32,
    /// The next one is due because records were moved: it begins no other round.
    follows_round: bool,
    /// What records took in the journal that were given up since one was hastened for their sake.
    given_up: u64,
    /// The bytes of records that were trimmed since the last one began that may begin a round.
    trimmed: u64,
    /// The newest ones that count, oldest first.
    complete: VecDeque<Complete>,
    durable: Ticket,
    /// Segments below this one are given up once everything up to the ticket is durable.
    release: Option<(Ticket, u32)>,
    /// Segments below this one are given up.
    released: u32,
}

impl Checkpoints {
    /// Asserts what has to hold after every step. Goes over all parts.
    pub(in crate::storage) fn assert_sound(&self) {
        let Stage::Writing(writing) = &self.stage else { return };
        let awaited = writing.parts.iter().filter(|part| part.place.is_none());
        let (count, bytes) = (awaited.clone().count(), awaited.map(WrittenPart::cost));
        assert_eq!(writing.placed + count, writing.parts.len(), "parts that have places");
        assert_eq!(writing.awaited_bytes, bytes.sum::<u64>(), "what the others cost");
    }

    /// Whether one is being written.
    pub(in crate::storage) fn is_writing(&self) -> bool {
        matches!(self.stage, Stage::Writing(_))
    }

    /// How many were begun, ever.
    pub(in crate::storage) fn begun(&self) -> u64 {
        self.last.map_or(0, |last| last.0 + 1)
    }

    /// Sets when one is due.
    pub(in crate::storage) fn configure(&mut self, config: CheckpointConfig) {
        self.config = config;
    }

    /// The journal has grown by so many bytes.
    pub(super) fn count(&mut self, bytes: u64) {
        self.bytes += bytes;
    }

    /// An entry was given to the journal.
    pub(in crate::storage) fn appended(&mut self, body_bytes: usize) {
        self.count(HEAD_BYTES + body_bytes as u64);
    }

    /// Everything up to a ticket is durable, and the last of it with a batch of its own.
    pub(in crate::storage) fn on_durable(&mut self, up_to: Ticket) {
        self.durable = up_to;
        self.count(BATCH_BYTES);
    }

    /// A part's place is known.
    pub(in crate::storage) fn placed(&mut self, ticket: Ticket, place: Place) {
        let Stage::Writing(writing) = &mut self.stage else {
            unreachable!("parts are awaited before a checkpoint ends");
        };
        let part = &mut writing.parts[writing.placed];
        assert_eq!(part.ticket, ticket, "parts get their places in order");
        part.place = Some(place);
        writing.awaited_bytes -= part.cost();
        writing.placed += 1;
    }

    /// The number of the last checkpoint that began was found by recovery.
    pub(super) fn found(&mut self, number: CheckpointNumber) {
        self.last = self.last.max(Some(number));
    }

    /// A checkpoint counts, `bytes` ago.
    pub(super) fn completed(&mut self, complete: Complete, bytes: u64) {
        self.bytes = bytes;
        self.last_bytes = complete.bytes;
        self.complete.push_back(complete);
        if self.complete.len() > 2 {
            self.complete.pop_front();
        }
    }

    /// The segment in which the oldest one begins that is kept to fall back on.
    pub(super) fn replay_from(&self) -> Option<u32> {
        self.complete.front().map(|complete| complete.segment)
    }

    /// Records were moved, and their old places can be given up.
    pub(in crate::storage) fn follow_round(&mut self) {
        if self.hastened == 0 {
            (self.hastened, self.follows_round) = (1, true);
        }
    }

    /// All that nothing needs is to be given up: two checkpoints have to tell so.
    pub(in crate::storage) fn give_back(&mut self) {
        (self.hastened, self.follows_round) = (2, false);
    }

    /// Records were given up that took so many bytes of the journal, whose segments are so long. Their
    /// space is given back once that is worth it.
    pub(in crate::storage) fn gave_up(&mut self, bytes: u64, segment_bytes: u32) {
        self.given_up += bytes;
        if self.given_up >= self.last_bytes.max(segment_bytes.into()) {
            self.given_up = 0;
            self.give_back();
        }
    }

    /// So many bytes of records were trimmed. That makes one due as writing as many does, or a
    /// quiet node would keep their space.
    pub(in crate::storage) fn trimmed(&mut self, bytes: u64) {
        self.trimmed += bytes;
    }

    /// What was trimmed waits while records are being moved, as no further round can begin.
    fn is_due(&self, is_moving: bool) -> bool {
        let bytes = if is_moving { self.bytes } else { self.bytes.max(self.trimmed) };
        // A node with a large index must not write more for its checkpoints than for its records.
        let every = self.config.every_bytes;
        every > 0 && (self.hastened > 0 || bytes >= every.max(self.last_bytes))
    }
}

impl Storage {
    /// Goes on with a checkpoint, or begins one if it is time; called whenever entries became
    /// durable and reads ended. `coordinator` has the coordinator's state, if there ever was one on this node.
    pub fn checkpoint(&mut self, cx: &mut Context<'_>, coordinator: &dyn SnapshotSource) {
        if self.suspect {
            return;
        }
        self.release(cx);
        self.forget_deleted();
        let durable = self.checkpoints.durable;
        match &mut self.checkpoints.stage {
            Stage::Idle => {
                // While the disk is full, what a round moves is given up with what there is already.
                let is_moving = self.moves.is_under_way();
                let waits = self.is_full && is_moving;
                if !waits && self.checkpoints.is_due(is_moving) {
                    self.begin_checkpoint(cx);
                }
            }
            Stage::Writing(_) => self.write_more(cx, coordinator),
            Stage::Reading(reading) => {
                if reading.end <= durable {
                    reading.advance(cx, self.checkpoints.config.bytes_at_once);
                }
            }
        }
    }

    /// Writes as many parts as may be on their way together; ends the checkpoint once all are there.
    fn write_more(&mut self, cx: &mut Context<'_>, coordinator: &dyn SnapshotSource) {
        while let Stage::Writing(writing) = &mut self.checkpoints.stage {
            let is_idle = writing.placed == writing.parts.len();
            if !is_idle && writing.awaited_bytes >= self.checkpoints.config.bytes_at_once {
                return;
            }
            if writing.is_all_told() {
                if is_idle {
                    self.end_checkpoint(cx);
                }
                return;
            }
            let Some(part) = self.next_part(coordinator) else { return };
            self.write_part(cx, &part);
        }
    }

    fn begin_checkpoint(&mut self, cx: &mut Context<'_>) {
        let replicas: BTreeSet<_> = self.hosted.keys().copied().collect();
        let begin = Part::Begin { partitions: replicas.clone() };
        self.checkpoints.hastened = self.checkpoints.hastened.saturating_sub(1);
        let follows_round = std::mem::take(&mut self.checkpoints.follows_round);
        let may_begin_moving = !follows_round && !self.moves.is_under_way();
        if may_begin_moving {
            self.checkpoints.trimmed = 0;
        }
        let number = CheckpointNumber(self.checkpoints.last.map_or(0, |last| last.0 + 1));
        (self.checkpoints.last, self.checkpoints.bytes) = (Some(number), 0);
        self.checkpoints.stage = Stage::Writing(Writing {
            number,
            parts: Vec::new(),
            placed: 0,
            awaited_bytes: 0,
            may_begin_moving,
            is_coordinator_told: false,
            replicas,
            cursor: None,
            live: Live::new(),
        });
        self.write_part(cx, &begin);
        if self.enrolled {
            self.record_enrolment(cx);
        }
    }

    /// What is to be told next, unless it is not settled yet.
    fn next_part(&mut self, coordinator: &dyn SnapshotSource) -> Option<Part> {
        let runs_per_part = self.checkpoints.config.runs_per_part;
        let Stage::Writing(writing) = &mut self.checkpoints.stage else { return None };
        if !std::mem::replace(&mut writing.is_coordinator_told, true) {
            return Some(Part::Coordinator(coordinator.snapshot()));
        }
        if let Some(Cursor { partition, next, end }) = writing.cursor {
            let replica = &self.hosted[&partition].replica;
            let part = replica.index().part(next, end, runs_per_part)?;
            count_live(&mut writing.live, replica, next, part.to);
            let rest = Cursor { partition, next: part.to, end };
            writing.cursor = Some(rest).filter(|rest| rest.next < rest.end);
            return Some(Part::Runs { partition, part });
        }
        let replica = &self.hosted[&writing.replicas.pop_first()?].replica;
        let (partition, next, end) =
            (replica.partition(), TransactionId::FIRST, replica.last().next());
        writing.cursor = (next < end).then_some(Cursor { partition, next, end });
        Some(Part::Replica { state: replica.state(), end })
    }

    fn write_part(&mut self, cx: &mut Context<'_>, part: &Part) {
        let body = Bytes::from(part.encode());
        let Stage::Writing(writing) = &mut self.checkpoints.stage else { return };
        let part = writing.parts.len() as u32;
        let head = EntryHead::Checkpoint { number: writing.number, part };
        let (bytes, checksum) = (body.len() as u32, crc32c(&body));
        let ticket = cx.append(Entry { head, body });
        let part = WrittenPart { ticket, bytes, checksum, place: None };
        writing.awaited_bytes += part.cost();
        writing.parts.push(part);
        self.unplaced.push_back((ticket, Owner::Checkpoint));
    }

    fn end_checkpoint(&mut self, cx: &mut Context<'_>) {
        let Stage::Writing(Writing { number, parts, may_begin_moving, live, .. }) =
            std::mem::take(&mut self.checkpoints.stage)
        else {
            return;
        };
        let head = EntryHead::CheckpointEnd { number, parts: parts.len() as u32 };
        let end = cx.append(Entry { head, body: Bytes::new() });
        let (next, under_way) = (0, None);
        let reading = Reading { number, parts, may_begin_moving, live, end, next, under_way };
        self.checkpoints.stage = Stage::Reading(reading);
    }

    /// A read ended, of a part perhaps. Whether it was one.
    pub(in crate::storage) fn on_part_read(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        result: &Result<Vec<Bytes>, String>,
    ) -> bool {
        let Stage::Reading(reading) = &mut self.checkpoints.stage else { return false };
        let Some((_, count)) = reading.under_way.take_if(|(under_way, _)| *under_way == ticket)
        else {
            return false;
        };
        if let Some((part, fault)) = reading.fault(count, result) {
            let text = format!(
                "part {part} of checkpoint {} can't be read back: {fault}; no space is given \
                 back before a later checkpoint is verified",
                reading.number
            );
            cx.report(Level::Error, None, text);
            self.checkpoints.stage = Stage::Idle;
            return true;
        }
        reading.next += count;
        if reading.next < reading.parts.len() {
            reading.advance(cx, self.checkpoints.config.bytes_at_once);
            return true;
        }
        let places = reading.parts.iter().map(|part| part.place.expect("it was read back"));
        let mut taken = Taken::default();
        let bytes = places.clone().map(|place| taken.add(place)).sum();
        let segment = places.map(|place| place.segment).min().expect("there is a first part");
        let complete = Complete { number: reading.number, segment, bytes };
        let (may_begin_moving, live) =
            (reading.may_begin_moving, std::mem::take(&mut reading.live));
        self.checkpoints.stage = Stage::Idle;
        self.checkpoints.completed(complete, self.checkpoints.bytes);
        let replay_from = self.checkpoints.replay_from();
        cx.effects.extend(replay_from.map(|segment| Effect::ReplayFrom { segment }));
        if let [older, _] = self.checkpoints.complete.make_contiguous() {
            // Neither the two checkpoints that count need what is below, nor any record of a log;
            // but a crash may bring back a log as it was before what is on its way to the disk.
            let records = live.keys().next().map_or(segment, |lowest| segment.min(*lowest));
            let below = match self.planted.has(PlantedBug::GiveUpHeld) {
                true => older.segment,
                false => records.min(older.segment),
            };
            self.checkpoints.release = Some((cx.tickets.appended, below));
            self.release(cx);
        }
        if may_begin_moving {
            self.begin_moving(cx, &live, segment);
        }
        true
    }

    /// Gives up the segments that nothing needs.
    fn release(&mut self, cx: &mut Context<'_>) {
        let durable = self.checkpoints.durable;
        let ready = self.checkpoints.release.take_if(|(after, _)| *after <= durable);
        if let Some((_, below)) = ready.filter(|(_, below)| *below > self.checkpoints.released) {
            self.checkpoints.released = below;
            cx.effects.push(Effect::Release { below });
        }
    }
}

/// Counts a replica's records from an id on and before another one, whose places are known.
fn count_live(live: &mut Live, replica: &Replica, from: TransactionId, to: TransactionId) {
    let first = from.max(replica.summary().start.next());
    let mut last = None;
    for Wanted { piece, .. } in Wanted::all(replica, first, Mark::before(to)) {
        let place = piece.run.place;
        // What was cut out of a run is there as long as the rest of it.
        if last.replace(place) != Some(place) {
            *live.entry(place.segment).or_default() += u64::from(place.length);
        }
    }
}

impl Writing {
    fn is_all_told(&self) -> bool {
        self.is_coordinator_told && self.cursor.is_none() && self.replicas.is_empty()
    }
}

impl Reading {
    /// Reads the next parts, unless some are being read.
    fn advance(&mut self, cx: &mut Context<'_>, bytes_at_once: u64) {
        if self.under_way.is_some() {
            return;
        }
        let mut bytes = 0;
        let parts = self.parts[self.next..].iter().take_while(|part| {
            let is_taken = bytes == 0 || bytes < bytes_at_once;
            bytes += part.cost();
            is_taken
        });
        let places: Vec<_> =
            parts.map(|part| part.place.expect("a durable part has a place")).collect();
        let count = places.len();
        self.under_way = Some((cx.read(places), count));
    }

    /// What is wrong with the next `count` parts as they were read, and in which one.
    fn fault<'a>(
        &self,
        count: usize,
        result: &'a Result<Vec<Bytes>, String>,
    ) -> Option<(usize, &'a str)> {
        let bodies = match result {
            Ok(bodies) => bodies,
            Err(error) => return Some((self.next, error)),
        };
        (self.next..self.next + count).enumerate().find_map(|(read, part)| {
            let is_sound =
                bodies.get(read).is_some_and(|body| crc32c(body) == self.parts[part].checksum);
            (!is_sound).then_some((part, "it is not what was written"))
        })
    }
}

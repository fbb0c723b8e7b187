//! The format of workers in the log. Every record but a checkpoint's parts has the append lock `waltz-worker=WORKER`.
//!
//! | event | labels | other locks | data |
//! |---|---|---|---|
//! | `waltz-timer` | `worker`, `key`, and `at` or `after` in microseconds | appends to `waltz-timer=WORKER/KEY` | the application's |
//! | `waltz-timer-cancelled` | `key` | writes the same | none |
//! | `waltz-message` | `worker`, `key`, `to` | | the application's |
//! | `waltz-delivery` | those of the message, and `from` as `PARTITION/ID/TIME`, with `/late` if it was diverted | | that of the message |
//! | `waltz-jobs` | `worker` | fences, timers, `waltz-checkpoint=WORKER` | [`Progress`] |
//! | `waltz-checkpoint` | | | a part of an encoded `Checkpoint` |
//!
//! Progress records and checkpoints are a format byte, their type in the postcard encoding, and an optional extension
//! in the same encoding. Release 0.1.2 wrote only format 1, without extensions; 0.1.3 added format 2. A worker is in format
//! 1 until its first [`Step::Define`], which every process appends before it runs such a worker. The byte is 2 on the
//! checkpoints after that step, and on progress records with a step that format 1 lacks. Other progress records still have
//! the byte 1.
//!
//! Format 3 begins at [`Step::ExactKeys`], or at the creation of a worker with a key. Release 0.1.5 can't read it, so it
//! begins only once the cluster has finished its upgrade from that release. The byte is 3 on that step's record and on all
//! later checkpoints.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::{LockId, PartitionLocalLock};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::record::RecordView;
use waltz_protocol::time::{Random, WallTime};

use super::claims::Note;
use super::definitions::Definition;
use super::roster::Priority;
use crate::planted::WorkerBug;
use crate::record::{Record, Request};

/// The first byte of a progress record or checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Format {
    First = 1,
    Definitions = 2,
    ExactKeys = 3,
}

const FIRST_FORMAT: u8 = Format::First as u8;
const NEWEST_FORMAT: u8 = Format::ExactKeys as u8;
/// 1,000 years, in microseconds.
pub const LONGEST_DELAY: u64 = 1000 * 366 * 86_400 * 1_000_000;
/// The start of the year 9999, and the deadline of a paused schedule. Such a schedule keeps a timer, because the timer
/// stores its state.
pub const NEVER: WallTime = WallTime(253_370_764_800_000_000);

/// The last second of the year 9999, which is the latest time that every language can show.
pub const LATEST_TIME: WallTime = WallTime(253_402_300_799_000_000);

pub const TIMER: &str = "waltz-timer";
pub const MESSAGE: &str = "waltz-message";
pub const CANCELLATION: &str = "waltz-timer-cancelled";
pub const DELIVERY: &str = "waltz-delivery";
pub const PROGRESS: &str = "waltz-jobs";
pub const CHECKPOINT: &str = "waltz-checkpoint";
pub const ERASURE: &str = "waltz-erased";

// The client writes these labels also when it is built without workers, so it has its own constants for them. Its tests
// compare the two.
/// The name of an imported row's label and lock, which both have the import's id.
pub const IMPORT_LABEL: &str = "waltz-import";
/// Marks the rows of an import that asks for jobs.
pub const IMPORT_JOB_LABEL: &str = "waltz-import-job";
/// A label that the client adds to records which share an atomic group, and hides from applications.
pub const PART_LABEL: &str = "waltz-part";

/// The name and key of a lock. A [`PartitionLocalLock`] keeps only their hashes.
pub type LockText = (&'static str, String);

pub fn worker_lock_text(worker: &str) -> LockText {
    ("waltz-worker", worker.to_owned())
}

pub fn timer_lock_text(worker: &str, key: &str) -> LockText {
    (TIMER, format!("{worker}/{key}"))
}

pub fn hashed((name, key): LockText) -> PartitionLocalLock {
    PartitionLocalLock::keyed(name, key)
}

/// Whether an event name belongs to Waltz's own records. An erasure may be a job, to pass it on to other systems.
pub fn is_reserved(event: &str) -> bool {
    event.starts_with("waltz-") && event != ERASURE
}

/// The id of the person whom a transaction erases, if it is an erasure.
pub fn erased_person<'a>(record: &RecordView<'a>) -> Option<Cow<'a, str>> {
    (record.labels().event() == Some(ERASURE)).then(|| String::from_utf8_lossy(record.data()))
}

/// Whether a record belongs to an import that has not asked for jobs. The label alone does not count, because an
/// application may copy a row's labels to a live transaction.
pub fn is_exempt_from_jobs(record: &RecordView<'_>, planted: Planted) -> bool {
    let Some(import) = record.labels().get(IMPORT_LABEL) else { return false };
    let lock = LockId::keyed(IMPORT_LABEL, import.as_bytes());
    record.locks().any(|(_, own)| own == lock)
        && record.labels().get(IMPORT_JOB_LABEL).is_none()
        && !planted.has(WorkerBug::ImportedEventIsJob)
}

/// The prefix of the consumer whose mark is just before a worker's oldest unfinished job. Its lag shows the backlog.
pub const BACKLOG_CONSUMER: &str = "worker.";

/// One period of a process's membership in one partition. It is random, and never used again after an eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MemberId(pub u64);

impl MemberId {
    pub fn random(random: &mut Random) -> Self {
        Self(random.bits())
    }

    /// The fencing lock. An eviction changes it, and all records of the member are conditional on it.
    pub fn fence(self) -> LockId {
        LockId::new("waltz-member", self.0)
    }
}

/// Identifies a key. The hash is cryptographic, so that users can't choose a key that parks another user's jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyHash(
    #[serde(with = "postcard::fixint::le")] pub u64,
    #[serde(with = "postcard::fixint::le")] u64,
);

impl KeyHash {
    pub fn of(key: &str) -> Self {
        let hash = Sha256::digest(key);
        let word = |at: usize| u64::from_le_bytes(std::array::from_fn(|index| hash[at + index]));
        Self(word(0), word(8))
    }
}

/// The data of a `waltz-jobs` record. Even without steps it is a heartbeat, and fires the timers that are due.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub member: Option<MemberId>,
    pub steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    Done(TransactionId),
    /// An attempt has failed. The job is parked if there is no retry.
    Failed {
        job: TransactionId,
        retry_after: Option<Duration>,
        /// See [`reason`](super::reason).
        error: String,
    },
    /// Also a roll call, unless the roster is quiet.
    Join,
    Leave,
    /// Asks all members for a heartbeat.
    RollCall,
    /// Removes a member, unless it has answered this roll call.
    Evict {
        member: MemberId,
        call: Mark,
    },
    /// Gives the slots in this bit set to the members that should have them.
    HandOver(u64),
    /// The messages up to this one have reached their destination.
    Delivered {
        to: PartitionId,
        last: TransactionId,
    },
    Retry(TransactionId),
    Discard(TransactionId),
    Checkpoint(CheckpointHead),
    /// This and the following steps need format 2.
    Define(Definition),
    /// Changes the writer's claim to a share of the slots.
    Prioritize(Priority),
    /// Takes a message out of its destination's sequence. It becomes a job, which has to deliver it late.
    Divert {
        message: TransactionId,
        to: PartitionId,
        key: u64,
    },
    /// The keys of later events are read exactly. This step needs format 3.
    ExactKeys,
}

impl Step {
    fn format(&self) -> Format {
        match self {
            Self::ExactKeys => Format::ExactKeys,
            Self::Define(_) | Self::Prioritize(_) | Self::Divert { .. } => Format::Definitions,
            _ => Format::First,
        }
    }
}

/// Publishes a checkpoint, after all its parts are committed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CheckpointHead {
    pub parts: Vec<TransactionId>,
    pub scanned: Mark,
    /// The checkpoint needs no transaction up to this mark.
    pub hold: Mark,
    /// How many partitions the log had when the worker was created.
    pub partitions: u32,
}

/// A message's place in its source partition. A fork reuses ids, but at later commit times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sent {
    pub id: TransactionId,
    pub time: WallTime,
}

impl Sent {
    pub fn of(message: &Record) -> Self {
        Self { id: message.id(), time: message.time().unwrap_or_default() }
    }

    /// Whether `other` is this message or an earlier one. A message after a fork has a later time, so it counts as new.
    pub fn includes(self, other: Self) -> bool {
        other.id <= self.id && other.time <= self.time
    }
}

/// The label `from` of a delivery.
#[derive(Debug, Clone, Copy)]
pub struct Origin {
    pub partition: PartitionId,
    pub sent: Sent,
    /// Whether the message was diverted, so that later messages with other keys may have overtaken it.
    pub is_late: bool,
}

impl Origin {
    pub fn parse(label: &str) -> Option<Self> {
        let late = label.strip_suffix("/late");
        let (partition, rest) = late.unwrap_or(label).split_once('/')?;
        let (id, time) = rest.split_once('/')?;
        let sent = Sent { id: TransactionId(id.parse().ok()?), time: WallTime(time.parse().ok()?) };
        Some(Self {
            partition: PartitionId(partition.parse().ok()?),
            sent,
            is_late: late.is_some(),
        })
    }
}

/// The key under which a diverted message waits for earlier ones.
pub fn route_of(to: PartitionId, message: &Record) -> u64 {
    KeyHash::of(&format!("{}/{}", to.0, message.label("key").unwrap_or_default())).0
}

/// Reads the deadline in a timer's labels. A delay counts from the commit time.
pub fn timer_deadline<'a>(
    label: impl Fn(&str) -> Option<&'a str>,
    committed: Option<WallTime>,
) -> Option<WallTime> {
    let number = |name| label(name)?.parse::<u64>().ok();
    number("at").or_else(|| Some(committed?.0.saturating_add(number("after")?))).map(WallTime)
}

/// What a record with the worker's lock means.
pub enum Control {
    Progress(Progress, Vec<Note>),
    Timer(KeyHash, WallTime),
    Cancellation(KeyHash),
    Message(PartitionId),
    Delivery(KeyHash, Origin),
    /// An application has written a timer or message that lacks a label or lock.
    Malformed,
}

/// A worker's name, and the records and locks that follow from it.
#[derive(Debug, Clone)]
pub struct Name {
    pub text: String,
    lock: PartitionLocalLock,
}

impl Name {
    pub fn new(text: &str) -> Self {
        Self { text: text.to_owned(), lock: hashed(worker_lock_text(text)) }
    }

    /// Matches the worker's control records.
    pub fn query(&self) -> Query {
        Query::new().lock(self.lock)
    }

    pub fn timer_lock(&self, key: &str) -> PartitionLocalLock {
        hashed(timer_lock_text(&self.text, key))
    }

    pub fn checkpoint_lock(&self) -> PartitionLocalLock {
        PartitionLocalLock::keyed(CHECKPOINT, &self.text)
    }

    /// Serializes changes of the definition.
    pub fn definition_lock(&self) -> PartitionLocalLock {
        PartitionLocalLock::keyed("waltz-definition", &self.text)
    }

    /// Operators change this lock when they park, retry or discard jobs. The records of members are conditional on it.
    pub fn parked_lock(&self) -> PartitionLocalLock {
        PartitionLocalLock::keyed("waltz-parked", &self.text)
    }

    /// Serializes the deliveries from one partition.
    pub fn inbox_lock(&self, from: PartitionId) -> LockId {
        LockId::keyed(DELIVERY, format!("{}/{}", self.text, from.0).as_bytes())
    }

    fn record(&self, event: &str, data: Bytes) -> Request {
        Request::new(data).event(event).append_lock(self.lock)
    }

    pub fn progress(&self, member: Option<MemberId>, steps: Vec<Step>) -> Request {
        self.progress_with(member, steps, Vec::new())
    }

    pub fn progress_with(
        &self,
        member: Option<MemberId>,
        steps: Vec<Step>,
        notes: Vec<Note>,
    ) -> Request {
        let format = steps.iter().map(Step::format).max().unwrap_or(Format::First);
        let data = encode(format, &Progress { member, steps }, &notes);
        self.record(PROGRESS, data).label("worker", &self.text)
    }

    /// The record that makes a message a job in its destination.
    pub fn delivery(&self, message: &Record, is_late: bool) -> Request {
        let suffix = if is_late { "/late" } else { "" };
        let Sent { id, time: WallTime(time) } = Sent::of(message);
        let labels = message.view().labels().iter();
        let labels = labels.filter(|(name, _)| *name != "to" && *name != PART_LABEL);
        labels
            .fold(self.record(DELIVERY, message.data()), |it, (name, text)| it.label(name, text))
            .label("from", format!("{}/{}/{time}{suffix}", message.partition().0, id.0))
    }

    /// Reads a record of this worker. An error says why a progress record can't be decoded.
    pub fn control(&self, record: &RecordView<'_>) -> Result<Option<Control>, String> {
        let changes =
            |lock| record.exact_locks().any(|(kind, own)| kind.changes() && own.has_key_of(lock));
        if !changes(self.lock) {
            return Ok(None);
        }
        let labels = record.labels();
        let timer =
            || labels.get("key").filter(|key| changes(self.timer_lock(key))).map(KeyHash::of);
        let parse = |event| match event? {
            TIMER => {
                let deadline = timer_deadline(|name| labels.get(name), record.time())?;
                Some(Control::Timer(timer()?, deadline))
            }
            CANCELLATION => timer().map(Control::Cancellation),
            MESSAGE => labels
                .get("key")
                .and(labels.get("to")?.parse().ok())
                .map(PartitionId)
                .map(Control::Message),
            DELIVERY => Some(Control::Delivery(
                KeyHash::of(labels.get("key")?),
                Origin::parse(labels.get("from")?)?,
            )),
            _ => None,
        };
        Ok(Some(match labels.event() {
            Some(PROGRESS) => {
                let (progress, notes) = decode(record.data())?;
                Control::Progress(progress, notes)
            }
            event => parse(event).unwrap_or(Control::Malformed),
        }))
    }
}

/// Encodes a progress record or a checkpoint. An extension that equals its default is left out.
pub(super) fn encode<E: Serialize + Default + PartialEq>(
    format: Format,
    value: &impl Serialize,
    extension: &E,
) -> Bytes {
    let encoded = postcard::to_extend(value, vec![format as u8]).and_then(|bytes| {
        if *extension == E::default() { Ok(bytes) } else { postcard::to_extend(extension, bytes) }
    });
    encoded.expect("these types can be encoded").into()
}

pub fn decode<T: DeserializeOwned, E: DeserializeOwned + Default>(
    data: &[u8],
) -> Result<(T, E), String> {
    decode_start(data).map(|(value, extension, _)| (value, extension))
}

/// Decodes a part that is left out if it equals its default. Also returns the bytes after it.
pub(super) fn take_optional<T: DeserializeOwned + Default>(
    data: &[u8],
) -> Result<(T, &[u8]), String> {
    match data {
        [] => Ok((T::default(), data)),
        _ => postcard::take_from_bytes(data).map_err(|error| error.to_string()),
    }
}

/// Like [`decode`], and also returns the bytes after the extension.
pub(super) fn decode_start<T: DeserializeOwned, E: DeserializeOwned + Default>(
    data: &[u8],
) -> Result<(T, E, &[u8]), String> {
    match data.split_first() {
        Some((FIRST_FORMAT..=NEWEST_FORMAT, rest)) => {
            let (value, rest) = postcard::take_from_bytes(rest).map_err(|it| it.to_string())?;
            take_optional(rest).map(|(extension, rest)| (value, extension, rest))
        }
        Some((format, _)) => Err(format!(
            "it has format {format}, and this client reads up to {NEWEST_FORMAT}; upgrade the client"
        )),
        None => Err("it is empty".to_owned()),
    }
}

pub fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

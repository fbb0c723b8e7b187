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
//! in the same encoding. Version 0.1.2 reads format 1, and ignores the extension. Format 2 stops it: that byte is on the
//! checkpoints of an upgraded worker, and on progress records with the steps that only such a worker has.

use std::borrow::Cow;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::{LockId, PartitionLocalLock};
use waltz_protocol::query::Query;
use waltz_protocol::record::{Labels, RecordView};
use waltz_protocol::time::{Random, WallTime};

use super::claims::Note;
use super::definitions::Definition;
use super::roster::Priority;
use crate::values::context::AppendRequest;
use crate::values::envelope::{MESSAGE, TIMER};
use crate::values::transaction::Transaction;

const FIRST_FORMAT: u8 = 1;
const NEWEST_FORMAT: u8 = 2;
/// 1,000 years, in microseconds.
pub(crate) const LONGEST_DELAY: u64 = 1000 * 366 * 86_400 * 1_000_000;
/// The start of the year 9999, and the deadline of a paused schedule. Such a schedule keeps a timer, because version 0.1.3
/// would start a chain that has none.
pub(crate) const NEVER: WallTime = WallTime(253_370_764_800_000_000);

pub(super) const CANCELLATION: &str = "waltz-timer-cancelled";
pub(super) const DELIVERY: &str = "waltz-delivery";
pub(crate) const PROGRESS: &str = "waltz-jobs";
pub(super) const CHECKPOINT: &str = "waltz-checkpoint";
pub(super) const ERASURE: &str = "waltz-erased";

/// The name and key of a lock. A [`PartitionLocalLock`] keeps only their hashes.
pub(super) type LockText = (&'static str, String);

pub(super) fn worker_lock_text(worker: &str) -> LockText {
    ("waltz-worker", worker.to_owned())
}

pub(crate) fn timer_lock_text(worker: &str, key: &str) -> LockText {
    (TIMER, format!("{worker}/{key}"))
}

pub(crate) fn hashed((name, key): LockText) -> PartitionLocalLock {
    PartitionLocalLock::keyed(name, key)
}

/// Whether an event name belongs to Waltz's own records. An erasure may be a job, to pass it on to other systems.
pub(crate) fn is_reserved(event: &str) -> bool {
    event.starts_with("waltz-") && event != ERASURE
}

/// The id of the person whom a transaction erases, if it is an erasure.
pub(super) fn erased_person(transaction: &Transaction) -> Option<Cow<'_, str>> {
    let data = transaction.loaded_bytes().filter(|_| transaction.event() == Some(ERASURE));
    data.map(String::from_utf8_lossy)
}

/// The prefix of the consumer that stands before a worker's oldest unfinished job.
pub(super) const BACKLOG_CONSUMER: &str = "worker.";

/// One period of a process's membership in one partition. It is random, and never used again after an eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct MemberId(pub(super) u64);

impl MemberId {
    /// The top 16 bits of the ids of members that know the rules for large rosters; see [`super::roster`].
    const QUIET_PREFIX: u64 = 0x7a3d;

    pub(super) fn random(random: &mut Random) -> Self {
        Self(Self::QUIET_PREFIX << 48 | random.bits() >> 16)
    }

    pub(super) fn supports_quiet_roster(self) -> bool {
        self.0 >> 48 == Self::QUIET_PREFIX
    }

    /// The fencing lock. An eviction changes it, and all records of the member are conditional on it.
    pub(super) fn fence(self) -> LockId {
        LockId::new("waltz-member", self.0)
    }
}

/// Identifies a key. The hash is cryptographic, so that users can't choose a key that parks another user's jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct KeyHash(
    #[serde(with = "postcard::fixint::le")] pub(super) u64,
    #[serde(with = "postcard::fixint::le")] u64,
);

impl KeyHash {
    pub(super) fn of(key: &str) -> Self {
        let hash = Sha256::digest(key);
        let word = |at: usize| u64::from_le_bytes(std::array::from_fn(|index| hash[at + index]));
        Self(word(0), word(8))
    }
}

/// The data of a `waltz-jobs` record. Even without steps it is a heartbeat, and fires the timers that are due.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) member: Option<MemberId>,
    pub(super) steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    Done(TransactionId),
    /// An attempt has failed. The job is parked if there is no retry.
    Failed {
        job: TransactionId,
        retry_after: Option<Duration>,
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
}

impl Step {
    fn needs_upgrade(&self) -> bool {
        matches!(self, Self::Define(_) | Self::Prioritize(_) | Self::Divert { .. })
    }
}

/// Publishes a checkpoint, after all its parts are committed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct CheckpointHead {
    pub(super) parts: Vec<TransactionId>,
    pub(super) scanned: Mark,
    /// The checkpoint needs no transaction up to this mark.
    pub(super) hold: Mark,
    /// How many partitions the log had when the worker was created.
    pub(super) partitions: u32,
}

/// A message's place in its source partition. A fork reuses ids, but at later commit times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sent(pub(super) TransactionId, pub(super) WallTime);

impl Sent {
    pub(super) fn of(message: &Transaction) -> Self {
        Self(message.id(), message.wall_time().unwrap_or_default())
    }

    pub(super) fn includes(self, other: Self) -> bool {
        other.0 <= self.0 && other.1 <= self.1
    }
}

/// The label `from` of a delivery.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin {
    pub(super) partition: PartitionId,
    pub(super) sent: Sent,
    /// Whether the message was diverted, so that later messages with other keys may have overtaken it.
    pub(super) is_late: bool,
}

impl Origin {
    pub(super) fn parse(label: &str) -> Option<Self> {
        let late = label.strip_suffix("/late");
        let (partition, rest) = late.unwrap_or(label).split_once('/')?;
        let (id, time) = rest.split_once('/')?;
        let sent = Sent(TransactionId(id.parse().ok()?), WallTime(time.parse().ok()?));
        Some(Self {
            partition: PartitionId(partition.parse().ok()?),
            sent,
            is_late: late.is_some(),
        })
    }
}

/// The key under which a diverted message waits for earlier ones.
pub(super) fn route_of(to: PartitionId, message: &Transaction) -> u64 {
    KeyHash::of(&format!("{}/{}", to.0, message.label("key").unwrap_or_default())).0
}

/// Reads the deadline in a timer's labels. A delay counts from the commit time.
pub(crate) fn timer_deadline<'a>(
    label: impl Fn(&str) -> Option<&'a str>,
    committed: Option<WallTime>,
) -> Option<WallTime> {
    let number = |name| label(name)?.parse::<u64>().ok();
    number("at").or_else(|| Some(committed?.0.saturating_add(number("after")?))).map(WallTime)
}

/// Explains why a timer or message in a job's result could never run.
pub(super) fn check_result(
    result: Option<&AppendRequest>,
    now: impl Fn() -> WallTime,
) -> Result<(), &'static str> {
    let mut records = result.into_iter().flat_map(|it| it.draft.members());
    records.try_for_each(|record| check_record(&record.labels, &now))
}

fn check_record(labels: &Labels, now: impl Fn() -> WallTime) -> Result<(), &'static str> {
    let delay =
        |now| Some(timer_deadline(|name| labels.get(name), Some(now))?.0.saturating_sub(now.0));
    match labels.event() {
        Some(TIMER | MESSAGE | CANCELLATION) if labels.get("key").is_none() => {
            Err("it has a timer or message without the label `key`")
        }
        Some(TIMER) if delay(now()).is_none_or(|delay| delay > LONGEST_DELAY) => {
            Err("it has a timer without a valid deadline within 1,000 years")
        }
        Some(MESSAGE) if labels.get("to").is_none_or(|to| to.parse::<u32>().is_err()) => {
            Err("it has a message without a valid destination")
        }
        _ => Ok(()),
    }
}

/// What a record with the worker's lock means.
pub(super) enum Control {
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
pub(super) struct Name {
    pub(super) text: String,
    lock: PartitionLocalLock,
}

impl Name {
    pub(super) fn new(text: &str) -> Self {
        Self { text: text.to_owned(), lock: hashed(worker_lock_text(text)) }
    }

    /// Matches the worker's control records.
    pub(super) fn query(&self) -> Query {
        Query::new().lock(self.lock)
    }

    pub(super) fn timer_lock(&self, key: &str) -> PartitionLocalLock {
        hashed(timer_lock_text(&self.text, key))
    }

    pub(super) fn checkpoint_lock(&self) -> PartitionLocalLock {
        PartitionLocalLock::keyed(CHECKPOINT, &self.text)
    }

    /// Serializes changes of the definition.
    pub(super) fn definition_lock(&self) -> PartitionLocalLock {
        PartitionLocalLock::keyed("waltz-definition", &self.text)
    }

    /// Operators change this lock when they park, retry or discard jobs. The records of members are conditional on it.
    pub(super) fn parked_lock(&self) -> PartitionLocalLock {
        PartitionLocalLock::keyed("waltz-parked", &self.text)
    }

    /// Serializes the deliveries from one partition.
    pub(super) fn inbox_lock(&self, from: PartitionId) -> LockId {
        LockId::keyed(DELIVERY, format!("{}/{}", self.text, from.0).as_bytes())
    }

    pub(super) fn record(&self, event: &str, data: Bytes) -> AppendRequest {
        AppendRequest::new(data).event(event).append_lock(self.lock)
    }

    pub(super) fn progress(&self, member: Option<MemberId>, steps: Vec<Step>) -> AppendRequest {
        self.progress_with(member, steps, Vec::new())
    }

    pub(super) fn progress_with(
        &self,
        member: Option<MemberId>,
        steps: Vec<Step>,
        notes: Vec<Note>,
    ) -> AppendRequest {
        let data =
            encode(steps.iter().any(Step::needs_upgrade), &Progress { member, steps }, &notes);
        self.record(PROGRESS, data).label("worker", &self.text)
    }

    pub(super) fn delivery(&self, message: &Transaction, is_late: bool) -> AppendRequest {
        let suffix = if is_late { "/late" } else { "" };
        let Sent(id, WallTime(time)) = Sent::of(message);
        let labels = message.labels().filter(|(name, _)| *name != "to");
        labels
            .fold(self.record(DELIVERY, message.data_at_hand()), |it, (name, text)| {
                it.label(name, text)
            })
            .label("from", format!("{}/{}/{time}{suffix}", message.partition().0, id.0))
    }

    /// Reads a record of this worker. An error says why a progress record can't be decoded.
    pub(super) fn control(&self, record: &RecordView<'_>) -> Result<Option<Control>, String> {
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
    is_upgraded: bool,
    value: &impl Serialize,
    extension: &E,
) -> Bytes {
    let format = if is_upgraded { NEWEST_FORMAT } else { FIRST_FORMAT };
    let encoded = postcard::to_extend(value, vec![format]).and_then(|bytes| {
        if *extension == E::default() { Ok(bytes) } else { postcard::to_extend(extension, bytes) }
    });
    encoded.expect("these types can be encoded").into()
}

pub(super) fn decode<T: DeserializeOwned, E: DeserializeOwned + Default>(
    data: &[u8],
) -> Result<(T, E), String> {
    match data.split_first() {
        Some((FIRST_FORMAT..=NEWEST_FORMAT, rest)) => postcard::take_from_bytes(rest)
            .and_then(|(value, rest)| match rest {
                [] => Ok((value, E::default())),
                rest => Ok((value, postcard::from_bytes(rest)?)),
            })
            .map_err(|error| error.to_string()),
        Some((format, _)) => Err(format!(
            "it has format {format}, and this client reads up to {NEWEST_FORMAT}; upgrade the client"
        )),
        None => Err("it is empty".to_owned()),
    }
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Later times than the year 9999 become its last second, which every language can show.
pub(crate) fn system_time_of(WallTime(micros): WallTime) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_micros(micros).min(Duration::from_secs(253_402_300_799))
}

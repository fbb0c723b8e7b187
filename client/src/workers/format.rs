//! The format of workers in the log. Every record but a checkpoint's parts has the append lock `waltz-worker=WORKER`.
//!
//! | event | labels | other locks | data |
//! |---|---|---|---|
//! | `waltz-timer` | `key`, and `at` or `after` in microseconds | appends to `waltz-timer=WORKER/KEY` | the application's |
//! | `waltz-timer-cancelled` | `key` | writes the same | none |
//! | `waltz-message` | `key`, `to` | | the application's |
//! | `waltz-delivery` | `key`, `from` as `PARTITION/ID/TIME` | | that of the message |
//! | `waltz-jobs` | `worker` | fences, timers, `waltz-checkpoint=WORKER` | [`Progress`] |
//! | `waltz-checkpoint` | | | a part of an encoded `Checkpoint` |
//!
//! Progress records and checkpoints are a version byte, [`VERSION`], and then their type in the postcard encoding.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::{LockId, PartitionLocalLock};
use waltz_protocol::query::Query;
use waltz_protocol::record::RecordView;
use waltz_protocol::time::WallTime;

use crate::context::AppendRequest;
use crate::transaction::Transaction;

const VERSION: u8 = 1;

pub(super) const TIMER: &str = "waltz-timer";
pub(super) const CANCELLATION: &str = "waltz-timer-cancelled";
pub(super) const MESSAGE: &str = "waltz-message";
pub(super) const DELIVERY: &str = "waltz-delivery";
pub(super) const PROGRESS: &str = "waltz-jobs";
pub(super) const CHECKPOINT: &str = "waltz-checkpoint";

/// Whether an event name belongs to Waltz's own records. An erasure may be a job, to pass it on to other systems.
pub(super) fn is_reserved(event: &str) -> bool {
    event.starts_with("waltz-") && event != "waltz-erased"
}

/// The prefix of the consumer that stands before a worker's oldest unfinished job.
pub(super) const BACKLOG_CONSUMER: &str = "worker.";
/// The prefix of the consumer that retains a worker's checkpoint, and all that it refers to.
pub(super) const STATE_CONSUMER: &str = "worker-state.";

/// One period of a process's membership in one partition. It is random, and never used again after an eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct MemberId(pub(super) u64);

impl MemberId {
    /// The fencing lock. An eviction changes it, and all records of the member are conditional on it.
    pub(super) fn fence(self) -> LockId {
        LockId::new("waltz-member", self.0)
    }
}

/// Which transactions are a worker's jobs. It never changes, because all processes must agree on the jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Definition {
    /// Sorted, without duplicates.
    pub(super) events: Vec<String>,
    pub(super) key: Option<String>,
}

impl Definition {
    /// Returns a job's key: a label, a tag or a JSON field. Jobs that lack it share the empty key.
    pub(super) fn key_of<'a>(&self, job: &'a Transaction) -> Option<Cow<'a, str>> {
        if matches!(job.event(), Some(TIMER | DELIVERY)) {
            return job.label("key").map(Cow::from);
        }
        let name = self.key.as_deref()?;
        let tagged = || job.tags().find_map(|tag| tag.strip_prefix(name)?.strip_prefix(['=', ':']));
        let field = || {
            let data = job.loaded_bytes()?;
            let data = data.strip_prefix("\u{feff}".as_bytes()).unwrap_or(data);
            match serde_json::from_slice::<serde_json::Value>(data).ok()?.get_mut(name)?.take() {
                serde_json::Value::String(text) => Some(text.into()),
                other => Some(other.to_string().into()),
            }
        };
        Some(job.label(name).or_else(tagged).map(Cow::from).or_else(field).unwrap_or_default())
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
    /// Also a roll call.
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
pub(super) struct Sent(TransactionId, WallTime);

impl Sent {
    pub(super) fn of(message: &Transaction) -> Self {
        Self(message.id(), message.wall_time().unwrap_or_default())
    }

    pub(super) fn includes(self, other: Self) -> bool {
        other.0 <= self.0 && other.1 <= self.1
    }
}

/// What a record with the worker's lock means.
pub(super) enum Control {
    Progress(Progress),
    Timer(KeyHash, WallTime),
    Cancellation(KeyHash),
    Message(PartitionId),
    Delivery(KeyHash, PartitionId, Sent),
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
        Self { text: text.to_owned(), lock: PartitionLocalLock::keyed("waltz-worker", text) }
    }

    /// Matches the worker's control records.
    pub(super) fn query(&self) -> Query {
        Query::new().lock(self.lock)
    }

    pub(super) fn timer_lock(&self, key: &str) -> PartitionLocalLock {
        PartitionLocalLock::keyed(TIMER, format!("{}/{key}", self.text))
    }

    pub(super) fn checkpoint_lock(&self) -> PartitionLocalLock {
        PartitionLocalLock::keyed(CHECKPOINT, &self.text)
    }

    /// Serializes the operators' retries and discards.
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
        self.record(PROGRESS, encode(&Progress { member, steps })).label("worker", &self.text)
    }

    pub(super) fn delivery(&self, message: &Transaction) -> AppendRequest {
        let Sent(id, WallTime(time)) = Sent::of(message);
        let labels = message.labels().filter(|(name, _)| *name != "to");
        labels
            .fold(self.record(DELIVERY, message.data_at_hand()), |it, (name, text)| {
                it.label(name, text)
            })
            .label("from", format!("{}/{}/{time}", message.partition().0, id.0))
    }

    /// Reads a record of this worker. An error says why a progress record can't be decoded.
    pub(super) fn control(&self, record: &RecordView<'_>) -> Result<Option<Control>, String> {
        let changes =
            |lock| record.exact_locks().any(|(kind, own)| kind.changes() && own.has_key_of(lock));
        if !changes(self.lock) {
            return Ok(None);
        }
        let labels = record.labels();
        let number = |name| labels.get(name)?.parse::<u64>().ok();
        let timer =
            || labels.get("key").filter(|key| changes(self.timer_lock(key))).map(KeyHash::of);
        let parse = |event| match event? {
            TIMER => {
                let after = || Some(record.time()?.0.saturating_add(number("after")?));
                Some(Control::Timer(timer()?, WallTime(number("at").or_else(after)?)))
            }
            CANCELLATION => timer().map(Control::Cancellation),
            MESSAGE => labels
                .get("key")
                .and(labels.get("to")?.parse().ok())
                .map(PartitionId)
                .map(Control::Message),
            DELIVERY => {
                let (from, rest) = labels.get("from")?.split_once('/')?;
                let (id, time) = rest.split_once('/')?;
                let sent = Sent(TransactionId(id.parse().ok()?), WallTime(time.parse().ok()?));
                Some(Control::Delivery(
                    KeyHash::of(labels.get("key")?),
                    PartitionId(from.parse().ok()?),
                    sent,
                ))
            }
            _ => None,
        };
        Ok(Some(match labels.event() {
            Some(PROGRESS) => Control::Progress(decode(record.data())?),
            event => parse(event).unwrap_or(Control::Malformed),
        }))
    }
}

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_extend(value, vec![VERSION]).expect("these types can be encoded").into()
}

pub(super) fn decode<T: DeserializeOwned>(data: &[u8]) -> Result<T, String> {
    match data.split_first() {
        Some((&VERSION, rest)) => postcard::from_bytes(rest).map_err(|error| error.to_string()),
        Some((version, _)) => Err(format!(
            "it has format {version}, and this client reads {VERSION}; upgrade the client"
        )),
        None => Err("it is empty".to_owned()),
    }
}

pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

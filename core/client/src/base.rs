//! `Base`, the state that all parts of the client's state machine share: configuration, identity, time, timer and the
//! effect buffer.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use waltz_protocol::id::{ClientId, ClusterKey, LogId, PartitionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::report::{Level, Report};
use waltz_protocol::time::{Random, Time};
use waltz_protocol::wire::{ClientRequest, Message, TooLong};

use super::call::{Answer, CallId, Ending, Unanswered};
use super::config::ClientConfig;
use super::io::ClientEffect;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Base {
    pub(super) id: ClientId,
    pub(super) config: ClientConfig,
    /// The configured cluster, or else the first cluster that answered. The client rejects nodes of any other cluster.
    pub(super) cluster: Option<ClusterKey>,
    /// The id of the client's log, once a node has reported it. The client never switches to another log of that name.
    pub(super) log: Option<LogId>,
    /// Whether a node with a lease has confirmed that id. Until then it may come from outdated metadata.
    pub(super) is_log_confirmed: bool,
    /// Whether the application ignores the records of the feed.
    pub(super) is_append_only: bool,
    /// Whether the application has no callbacks, so that its feed may continue after a gap. This stays set when
    /// entities or workers ask for records, because they notice a new start of the feed and read the log again.
    pub(super) skips_trimmed: bool,
    /// The lock of the service's trials, if all contexts are tried.
    pub(super) trial_lock: Option<LockId>,
    /// Whether feeds never rest, because entities, workers or the locks of plain appends need a current mark.
    pub(super) is_always_current: bool,
    /// The least time between the starts of two batches of a feed, while nothing waits for it.
    pub(super) batch_interval: Duration,
    /// The plain appends that the driver has not released yet.
    pub(super) withheld: BTreeSet<CallId>,
    pub(super) random: Random,
    /// The time of this step.
    pub(super) now: Time,
    /// The caller's buffer during a step, empty between steps.
    pub(super) effects: Vec<ClientEffect>,
    /// The deadline of the only timer: the earliest time that any part of the client waits for. Firing early is
    /// harmless, because all deadlines are checked when the timer fires.
    alarm: Option<Time>,
}

impl Base {
    pub(super) fn new(id: ClientId, config: ClientConfig, seed: u64) -> Self {
        let random = Random::new(seed);
        let cluster = config.cluster;
        Self {
            id,
            config,
            cluster,
            log: None,
            is_log_confirmed: false,
            is_append_only: false,
            skips_trimmed: false,
            trial_lock: None,
            is_always_current: false,
            batch_interval: Duration::ZERO,
            withheld: BTreeSet::new(),
            random,
            now: Time::ZERO,
            effects: Vec::new(),
            alarm: None,
        }
    }

    /// Whether the client needs the id of its log confirmed. Nodes keep checking the name for `log_while_named`.
    pub(super) fn awaits_log_confirmation(&self) -> bool {
        let is_named = self.log.is_some_and(|log| log != LogId::DEFAULT);
        is_named && !self.is_log_confirmed && !self.config.log_while_named
    }

    /// Converts a partition's number within the client's log to its cluster-wide id.
    pub(super) fn in_cluster(&self, partition: PartitionId) -> PartitionId {
        match self.log.unwrap_or_default() {
            LogId::DEFAULT => partition,
            log => PartitionId::of(log, partition.0),
        }
    }

    pub(super) fn push(&mut self, effect: ClientEffect) {
        self.effects.push(effect);
    }

    pub(super) fn send(&mut self, conn: ConnectionId, message: &Message) {
        self.send_with(conn, message, Bytes::new());
    }

    pub(super) fn send_with(&mut self, conn: ConnectionId, message: &Message, records: Bytes) {
        let frame = message.with(records);
        self.push(ClientEffect::Send { conn, frame });
    }

    /// Sends a request that may exceed the size limit of a message, and returns an error if it does.
    pub(super) fn ask_long(
        &mut self,
        conn: ConnectionId,
        request: ClientRequest,
    ) -> Result<(), TooLong> {
        let frame = Message::Client(request).framed(Bytes::new())?;
        self.push(ClientEffect::Send { conn, frame });
        Ok(())
    }

    pub(super) fn ask(&mut self, conn: ConnectionId, request: ClientRequest) {
        self.send(conn, &Message::Client(request));
    }

    pub(super) fn end(&mut self, call: CallId, ending: Ending) {
        self.push(ClientEffect::End { call, ending });
    }

    pub(super) fn answer(&mut self, call: CallId, answer: Result<Answer, Unanswered>) {
        self.push(ClientEffect::Answer { call, answer });
    }

    pub(super) fn report(&mut self, level: Level, partition: Option<PartitionId>, text: String) {
        self.push(ClientEffect::Report(Report { level, partition, peer: None, text }));
    }

    /// Ensures that the timer fires no later than `time`.
    pub(super) fn wake_by(&mut self, time: Time) {
        if self.alarm.is_none_or(|alarm| time < alarm) {
            self.alarm = Some(time);
            self.push(ClientEffect::WakeAt(time));
        }
    }

    /// Returns an exponential backoff: `first`, doubled for each earlier failure, and at most `longest`. Jitter
    /// shortens the pause by up to half, so that clients do not all retry at once.
    pub(super) fn pause_after(
        &mut self,
        failures: u32,
        first: Duration,
        longest: Duration,
    ) -> Duration {
        let pause = first.saturating_mul(1 << failures.min(8)).min(longest);
        self.random.between(pause / 2, pause)
    }

    /// Notes that the timer has fired, so that the next `wake_by` sets it again.
    pub(super) fn rang(&mut self) {
        self.alarm = None;
    }
}

//! Measures how far a client's application is behind the log, how long it will need, and whether it has caught up.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use waltz_core_client::{ClientMachine, Obstacle, Unanswered};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::time::Time;

use crate::connection::client::Client;
use crate::values::error::{FeedError, FetchError};
use crate::values::planted::ClientBug;

/// The time between two reports. An application that reaches the end of the log within it has caught up.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often the client's own state is read while a report waits.
const CHECK_EVERY: Duration = Duration::from_millis(20);
/// The rates are averages over this many reports.
const WINDOW: usize = 30;
/// A partition that is not ready is normal while it catches up. After this many reports without progress it is not.
const REPORTS_UNTIL_STUCK: usize = 5;
/// A mark moves only at the end of a batch, so a mounted partition gets more time.
const REPORTS_UNTIL_SLOW: usize = 10;
/// A replay fails after this many attempts without progress anywhere. They are up to a second apart.
const ATTEMPTS_UNTIL_FAILED: u64 = 5;
/// The most stalled partitions whose reasons a report has.
const MOST_REASONS: usize = 4;
const OTHER_PARTITION: &str = "if `apply` misses a row, that row may come later in the log, belong to another \
    partition, or be omitted after an erasure";

/// How far a [`Rebuild`](crate::Rebuild) has come, summed over its partitions. It displays as one line.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RebuildProgress {
    /// How many transactions the copy has, including those of earlier runs.
    pub applied: u64,
    /// How many transactions the log had when it was last asked, including trimmed ones.
    pub total: u64,
    /// Transactions applied per second, over about 30 s. `None` until there are two measurements.
    pub per_second: Option<u64>,
    /// The estimated time until the copy has caught up, allowing for the log's growth. `None` while the lag does not
    /// shrink, or there is a problem.
    pub time_left: Option<Duration>,
    /// Whether the copy has applied, within a second, everything that a quorum had committed when this report began.
    pub is_caught_up: bool,
    /// Why a partition makes no progress, such as an outage or an error of `apply`. The client keeps trying.
    pub problem: Option<String>,
    /// Whether a [replay](crate::RebuildOptions::replay) has failed, for the reason in `problem`: `apply` keeps failing
    /// in every partition that is still behind, or the log is empty. It is never set for other rebuilds.
    pub has_failed: bool,
}

impl fmt::Display for RebuildProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { applied, total, .. } = *self;
        if self.is_caught_up {
            return write!(f, "caught up: {applied} transactions applied");
        }
        let percent = (u128::from(applied) * 100).checked_div(total.into()).unwrap_or(0);
        write!(f, "{applied} of {total} transactions applied ({percent}%)")?;
        if let Some(per_second) = self.per_second {
            write!(f, ", {per_second} a second")?;
            match self.time_left.map(|left| left.as_secs().max(1)) {
                Some(seconds @ ..120) => write!(f, ", about {seconds} s left")?,
                Some(seconds @ ..7200) => write!(f, ", about {} min left", seconds / 60)?,
                Some(seconds) => write!(f, ", about {} h left", seconds / 3600)?,
                None if self.problem.is_some() => {}
                None => f.write_str(", not gaining on the log")?,
            }
        }
        self.problem.iter().try_for_each(|problem| write!(f, "; {problem}"))
    }
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Time,
    applied: u64,
    lag: u64,
    is_stalled: bool,
}

/// The sum of the partitions' states at one moment.
#[derive(Debug, Default)]
struct State {
    applied: u64,
    lag: u64,
    /// Whether the mark of some partition has not been read yet.
    is_incomplete: bool,
    mounting: Option<String>,
    stalled: Vec<String>,
    /// How often in a row `apply` has failed in each stalled partition.
    failed_attempts: BTreeMap<PartitionId, u64>,
    /// Whether a partition is behind without being stalled. Its transactions may bring the rows that another one needs.
    is_advancing: bool,
    /// The first partition that has received transactions and not applied them yet, and its mark.
    applying: Option<(PartitionId, Mark)>,
}

impl State {
    /// A mark counts only once its partition is mounted, because it may belong to another log.
    fn is_caught_up(&self) -> bool {
        self.lag == 0 && !self.is_incomplete && self.mounting.is_none() && self.stalled.is_empty()
    }
}

/// Reports the progress of a client's callbacks once a second.
#[doc(hidden)]
#[derive(Debug)]
pub struct CatchUp {
    client: Client,
    /// Whether the ends are read only once.
    is_until_now: bool,
    ends: Option<BTreeMap<PartitionId, Mark>>,
    next_report: Time,
    samples: VecDeque<Sample>,
    /// The lag and the failed attempts at the first report in which only stalled partitions were left.
    stuck_at: Option<(u64, BTreeMap<PartitionId, u64>)>,
}

impl CatchUp {
    /// Measures progress towards the end of the log as of the first report.
    pub fn until_now(client: Client) -> Self {
        Self { is_until_now: true, ..Self::following(client) }
    }

    /// Measures progress towards the end of the log, which is read again for each report.
    pub(crate) fn following(client: Client) -> Self {
        let next_report = client.clock().now();
        let is_until_now = client.planted.has(ClientBug::CaughtUpWithOldEnd);
        let samples = VecDeque::new();
        Self { client, is_until_now, ends: None, next_report, samples, stuck_at: None }
    }

    /// Waits for the next report.
    ///
    /// # Errors
    /// When a partition's feed has ended permanently, or the client is closed.
    pub async fn next(&mut self) -> Result<RebuildProgress, FeedError> {
        let clock = self.client.clock().clone();
        clock.sleep(self.next_report.since(clock.now())).await;
        self.next_report = clock.now() + INTERVAL;
        let mut unanswered = None;
        if !self.is_until_now || self.ends.is_none() {
            let partitions = self.inspect(|machine| machine.attached_partitions().collect())?;
            match self.ends_of(partitions).await {
                Ok(ends) => self.ends = Some(ends),
                Err(error) => unanswered = Some(format!("the end of the log is unknown: {error}")),
            }
        }
        let deadline = clock.now() + INTERVAL;
        loop {
            let state = self.state()?;
            let now = clock.now();
            if state.is_caught_up() || now >= deadline {
                return Ok(self.report(now, state, unanswered));
            }
            clock.sleep(CHECK_EVERY).await;
        }
    }

    fn inspect<T>(&self, read: impl FnOnce(&ClientMachine) -> T) -> Result<T, FeedError> {
        self.client.shared.inspect(read).map_err(|_| FeedError::Closed)
    }

    async fn ends_of(
        &self,
        partitions: Vec<PartitionId>,
    ) -> Result<BTreeMap<PartitionId, Mark>, FetchError> {
        let mut ends = BTreeMap::new();
        for partition in partitions {
            ends.insert(partition, self.client.end_of(partition).await?);
        }
        Ok(ends)
    }

    fn state(&self) -> Result<State, FeedError> {
        let partitions: Vec<_> = self.inspect(|machine| {
            let progress = |partition| Some((partition, machine.progress(partition)?));
            machine.attached_partitions().filter_map(progress).collect()
        })?;
        let mut state = State::default();
        for (partition, progress) in partitions {
            let is_stalled = matches!(progress.obstacle, Some(Obstacle::Stalled(_)));
            match progress.obstacle {
                None => {}
                Some(Obstacle::Mounting(reason)) => {
                    state.mounting.get_or_insert(format!("partition {partition}: {reason}"));
                }
                Some(Obstacle::Stalled(reason)) => {
                    state.stalled.push(format!("partition {partition}: {reason}"));
                    let attempts = self.client.shared.standstills.failed_attempts(partition);
                    state.failed_attempts.insert(partition, attempts);
                }
                Some(Obstacle::Ended(failure)) => {
                    return Err(Unanswered::Broken(partition, failure).into());
                }
            }
            let mark = progress.received.and(self.client.high_water_mark(partition));
            let unapplied = mark.filter(|mark| Some(*mark) < progress.received);
            state.applying = state.applying.or(unapplied.map(|mark| (partition, mark)));
            let end = self.ends.as_ref().and_then(|ends| ends.get(&partition).copied());
            let [applied, end] = [mark, end].map(|mark| mark.map_or(0, |mark| mark.count()));
            state.is_incomplete |= mark.is_none();
            state.applied += applied;
            state.lag += end.saturating_sub(applied);
            state.is_advancing |= applied < end && !is_stalled;
        }
        Ok(state)
    }

    /// Why the application makes no progress, if it makes none.
    fn problem(&self, state: &State) -> Option<String> {
        let latest = || self.samples.iter().rev();
        if !state.stalled.is_empty() {
            let mut reasons = state.stalled.clone();
            if reasons.len() > MOST_REASONS {
                reasons.truncate(MOST_REASONS);
                reasons.push(format!("{} partitions are stalled in all", state.stalled.len()));
            }
            if latest().take_while(|sample| sample.is_stalled).count() >= REPORTS_UNTIL_STUCK {
                reasons.push(OTHER_PARTITION.to_owned());
            }
            return Some(reasons.join("; "));
        }
        let unchanged = || latest().take_while(|sample| sample.applied == state.applied);
        let is_stuck = state.is_incomplete || unchanged().count() >= REPORTS_UNTIL_STUCK;
        let mounting = state.mounting.clone().filter(|_| is_stuck);
        if state.lag == 0 || unchanged().filter(|it| it.lag > 0).count() < REPORTS_UNTIL_SLOW {
            return mounting;
        }
        let slow = state.applying.map(|(partition, mark)| {
            format!(
                "partition {partition}: the batch from transaction {} on is still being applied; `apply` is slow, or \
                 waits for a lock or a connection",
                mark.next()
            )
        });
        slow.or(mounting).or_else(|| Some("no further transactions arrive from the log".to_owned()))
    }

    /// Whether only stalled partitions are left, and each has failed several times since the last progress.
    ///
    /// Attempts are counted instead of time, because a partition looks stalled during a slow attempt that will succeed.
    /// Progress is a smaller lag and not a higher mark, because the other partitions may follow a busy log beyond the
    /// end that was measured.
    fn is_stuck(&mut self, state: &State) -> bool {
        if state.stalled.is_empty() || state.is_advancing {
            self.stuck_at = None;
            return false;
        }
        self.stuck_at.take_if(|(lag, _)| *lag != state.lag);
        let (_, before) =
            self.stuck_at.get_or_insert_with(|| (state.lag, state.failed_attempts.clone()));
        state.failed_attempts.iter().all(|(partition, &attempts)| {
            attempts >= before.get(partition).unwrap_or(&0) + ATTEMPTS_UNTIL_FAILED
        })
    }

    fn report(&mut self, now: Time, state: State, unanswered: Option<String>) -> RebuildProgress {
        let is_caught_up = state.is_caught_up() && unanswered.is_none();
        let State { applied, lag, is_incomplete, .. } = state;
        let problem = self.problem(&state);
        let has_failed = self.is_until_now && self.is_stuck(&state);
        let is_stalled = !state.stalled.is_empty();
        let mut per_second = None;
        let mut time_left = is_caught_up.then_some(Duration::ZERO);
        if !is_incomplete && unanswered.is_none() {
            if let Some(oldest) = self.samples.front() {
                let seconds = now.since(oldest.at).as_secs_f64();
                let rate = applied.saturating_sub(oldest.applied) as f64 / seconds;
                let gain = oldest.lag.saturating_sub(lag) as f64 / seconds;
                per_second = rate.is_finite().then_some(rate.round() as u64);
                // If the lag does not shrink, the quotient is not a valid duration, and there is no estimate.
                time_left = time_left.or(Duration::try_from_secs_f64(lag as f64 / gain).ok());
            }
            if self.samples.len() == WINDOW {
                self.samples.pop_front();
            }
            self.samples.push_back(Sample { at: now, applied, lag, is_stalled });
        }
        let problem = unanswered.or(problem);
        let time_left = time_left.filter(|_| problem.is_none());
        let total = applied + lag;
        RebuildProgress { applied, total, per_second, time_left, is_caught_up, problem, has_failed }
    }
}

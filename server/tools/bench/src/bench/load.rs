//! The load generator. Keeps a fixed number of calls in flight (closed loop), or starts calls at a fixed rate up to
//! that limit (open loop). It spawns no task per call.

mod call;
pub(super) mod pace;
mod payloads;

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use call::{Call, Ended};
use pace::Pace;
pub(super) use payloads::Payloads;
use waltz_admin::command::window::Window;
use waltz_client::{Client, ClientConfig, PartitionId, PartitionLocalLock, Partitions};
use waltz_core::time::Random;

use super::bystanders::follow;
use crate::measure::latency::Latencies;

/// What to send.
#[derive(Debug, Clone)]
pub(super) struct Load {
    /// The records' data.
    pub(super) payloads: Payloads,
    /// Appends in flight, in all.
    pub(super) in_flight: u32,
    /// Clients.
    pub(super) connections: u32,
    /// Partitions to spread over.
    pub(super) partitions: u32,
    /// Each append changes one of so many locks; none, when zero.
    pub(super) locks: u64,
    /// Contexts, executed until they are committed, rather than single tries.
    pub(super) submit: bool,
    /// Whether each client also applies every transaction.
    pub(super) applies: bool,
    /// How many calls begin in a second, in all; without it as many as there is room for.
    pub(super) rate: Option<NonZeroU32>,
}

/// When to send, and when to count.
#[derive(Debug, Clone, Copy)]
pub(super) struct Phase {
    /// What ends from here on is counted.
    pub(super) from: Instant,
    /// What ends later is not, and nothing new is sent.
    pub(super) to: Instant,
    /// The most to send, in all.
    pub(super) records: u64,
}

/// What came of it.
#[derive(Debug, Clone, Default)]
pub(super) struct Tally {
    /// In the log.
    pub(super) committed: u64,
    /// Refused by a lock.
    pub(super) conflicts: u64,
    /// Failed in any other way.
    pub(super) failed: u64,
    /// Why the first of these failed.
    pub(super) first_error: Option<String>,
    /// Of the committed ones.
    pub(super) latencies: Latencies,
}

impl Tally {
    pub(super) fn add(&mut self, other: Self) {
        self.committed += other.committed;
        self.conflicts += other.conflicts;
        self.failed += other.failed;
        self.first_error = self.first_error.take().or(other.first_error);
        self.latencies.add(&other.latencies);
    }

    fn count(&mut self, started: Instant, now: Instant, ended: Ended) {
        match ended {
            Ended::Committed => {
                self.committed += 1;
                self.latencies.record(now.saturating_duration_since(started));
            }
            Ended::Conflict => self.conflicts += 1,
            Ended::Failed(error) => {
                self.failed += 1;
                self.first_error.get_or_insert(error);
            }
        }
    }
}

impl Load {
    /// Connects the clients.
    pub(super) async fn connect(&self, config: &ClientConfig) -> anyhow::Result<Vec<Client>> {
        let partitions = (0..self.partitions).map(PartitionId).collect::<Partitions>();
        let config = config.clone().partitions(partitions);
        let config = config.max_outstanding(self.in_flight as usize);
        let mut clients = Vec::new();
        for _ in 0..self.connections {
            clients.push(follow(config.clone(), self.applies).await?);
        }
        Ok(clients)
    }

    /// Drives the clients through a phase.
    pub(super) async fn drive(&self, clients: &[Client], phase: Phase) -> Tally {
        let lanes = self.lanes(clients, phase);
        let running: Vec<_> = lanes.into_iter().map(|lane| tokio::spawn(lane.run())).collect();
        let mut all = Tally::default();
        for lane in running {
            match lane.await {
                Ok(tally) => all.add(tally),
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            }
        }
        all
    }

    /// One lane for each client and partition; slots and records are shared out evenly.
    fn lanes(&self, clients: &[Client], phase: Phase) -> Vec<Lane> {
        let partitions = (0..self.partitions).map(PartitionId);
        let ways: Vec<_> = partitions
            .flat_map(|partition| clients.iter().map(move |client| (client, partition)))
            .take(self.in_flight as usize)
            .collect();
        let share = |total: u64, index: usize| {
            let ways = ways.len() as u64;
            let index = index as u64;
            total / ways + u64::from(index < total % ways)
        };
        let lane = |(index, (client, partition)): (usize, &(&Client, PartitionId))| Lane {
            client: (*client).clone(),
            partition: *partition,
            payloads: self.payloads.clone(),
            slots: share(u64::from(self.in_flight), index) as usize,
            left: share(phase.records, index),
            locks: self.locks,
            submit: self.submit,
            pace: self.rate.map(|rate| Pace::of_one(rate, ways.len(), index)),
            random: Random::new(index as u64),
            phase,
        };
        ways.iter().enumerate().map(lane).collect()
    }
}

/// One client's calls of one partition.
struct Lane {
    client: Client,
    partition: PartitionId,
    payloads: Payloads,
    slots: usize,
    left: u64,
    locks: u64,
    submit: bool,
    pace: Option<Pace>,
    random: Random,
    phase: Phase,
}

impl Lane {
    async fn run(mut self) -> Tally {
        let mut window = Window::new();
        let mut tally = Tally::default();
        let mut now = Instant::now();
        loop {
            let is_early = now < self.phase.to;
            while is_early && self.left > 0 && window.len() < self.slots {
                let began = match &mut self.pace {
                    Some(pace) => pace.begin(now),
                    None => Some(now),
                };
                let Some(began) = began else { break };
                self.left -= 1;
                window.push(began, self.call());
            }
            let is_open = is_early && self.left > 0;
            let has_room = window.len() < self.slots;
            let next = self.pace.as_mut().filter(|_| is_open).and_then(|pace| pace.next(has_room));
            if window.is_empty() && next.is_none() {
                return tally;
            }
            let mut ended = tokio::select! {
                biased;
                first = window.next(), if !window.is_empty() => Some(first),
                () = pace::until(next) => None,
            };
            now = Instant::now();
            let is_counted = (self.phase.from..=self.phase.to).contains(&now);
            while let Some((started, how)) = ended {
                if is_counted {
                    tally.count(started, now, how);
                }
                ended = window.next_ready().await;
            }
        }
    }

    fn call(&mut self) -> Call {
        let locks = (self.locks > 0).then(|| self.random.bits() % self.locks);
        let lock = locks.map(|lock| PartitionLocalLock::new("bench", lock));
        let partition = self.partition;
        let payload = self.payloads.of(self.left);
        match self.submit {
            true => Call::submit(&self.client, partition, payload, lock),
            false => Call::append(&self.client, partition, payload, lock),
        }
    }
}

/// A phase that starts after a warm-up.
pub(super) fn timed(warm_up: Duration, duration: Duration) -> Phase {
    let from = Instant::now() + warm_up;
    Phase { from, to: from + duration, records: u64::MAX }
}

//! A client's connection state and the lag of its partitions, for health checks.

mod monitor;

use std::collections::BTreeMap;
use std::fmt;

use waltz_core_client::Obstacle;
use waltz_protocol::id::{Mark, PartitionId};

use crate::connection::client::Client;

/// The state of a client at one moment; see [`Client::health`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// Why the client is not connected. `None` while at least one node answers.
    pub connection_problem: Option<String>,
    /// The partitions that the client has mounted or is trying to mount.
    pub partitions: BTreeMap<PartitionId, PartitionHealth>,
    /// The problem of each worker whose handlers still run after their timeout, by the worker's name.
    pub workers: BTreeMap<String, String>,
}

/// The state of one partition of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionHealth {
    /// Whether its transactions are applied as they are committed.
    pub state: PartitionState,
    /// Why the partition is not ready. `None` in the state [`PartitionState::Ready`].
    pub problem: Option<String>,
    /// The application's high-water mark. `None` until it is known where the feed starts.
    pub applied: Option<Mark>,
    /// The newest committed transaction that the client knows of. The log may have grown since.
    pub end: Option<Mark>,
}

/// Whether a partition's transactions are applied as they are committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PartitionState {
    /// The client is looking for the partition's server, or catching up with the log. Calls wait.
    Mounting,
    /// The partition is mounted, and the application applies its transactions.
    Ready,
    /// The next transaction fails to apply or is left to a newer version of the application, or one batch takes
    /// longer than [`ClientConfig::mount_timeout`](crate::ClientConfig::mount_timeout). Also if the database may have
    /// lost transactions: its [stored mark](crate::ClientCallbacks::stored_mark) can't be read, or another partition's
    /// went back. And if decisions have been waiting for their [trial](crate::trial) for over 10 s.
    Stalled,
    /// The feed has ended permanently, for example because the log was trimmed beyond the application's mark.
    Ended,
}

impl Health {
    /// The health to report while an application is still waiting for its client to connect.
    pub fn connecting() -> Self {
        Self::disconnected("the client has not connected yet".to_owned())
    }

    fn disconnected(problem: String) -> Self {
        Self {
            connection_problem: Some(problem),
            partitions: BTreeMap::new(),
            workers: BTreeMap::new(),
        }
    }

    /// Whether the client is connected, all of its partitions are [ready](PartitionState::Ready), and no worker has a
    /// stuck handler. Lag alone does not make a client unhealthy.
    pub fn is_healthy(&self) -> bool {
        self.problem().is_none()
    }

    /// Whether at least one node answers.
    pub fn is_connected(&self) -> bool {
        self.connection_problem.is_none()
    }

    /// The first reason why the client is not healthy, if there is one.
    pub fn problem(&self) -> Option<String> {
        self.connection_problem
            .clone()
            .or_else(|| {
                self.partitions.iter().find_map(|(id, PartitionHealth { state, problem, .. })| {
                    Some(format!("partition {id} is {state}: {}", problem.as_ref()?))
                })
            })
            .or_else(|| {
                self.workers
                    .first_key_value()
                    .map(|(name, problem)| format!("worker {name}: {problem}"))
            })
    }
}

impl PartitionHealth {
    /// How many transactions are known to be committed and are not applied yet.
    pub fn lag(&self) -> Option<u64> {
        Some(self.end?.count().saturating_sub(self.applied?.count()))
    }

    fn new(obstacle: Option<Obstacle>, applied: Option<Mark>, end: Option<Mark>) -> Self {
        let (state, problem) = match obstacle {
            None => (PartitionState::Ready, None),
            Some(Obstacle::Mounting(reason)) => (PartitionState::Mounting, Some(reason)),
            Some(Obstacle::Stalled(reason)) => (PartitionState::Stalled, Some(reason)),
            Some(Obstacle::Ended(failure)) => (PartitionState::Ended, Some(failure.to_string())),
        };
        Self { state, problem, applied, end }
    }

    /// Whether the log may be longer than the feed has shown: a feed pauses while the application is behind.
    fn is_behind(&self) -> bool {
        match self.state {
            PartitionState::Ready => self.lag() > Some(0),
            PartitionState::Mounting | PartitionState::Stalled => true,
            PartitionState::Ended => false,
        }
    }
}

impl fmt::Display for PartitionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mounting => "mounting",
            Self::Ready => "ready",
            Self::Stalled => "stalled",
            Self::Ended => "ended",
        })
    }
}

/// # Health checks
impl Client {
    /// Returns the connection state and the lag of each partition, without waiting for the network or the
    /// application. A node that has died is noticed at once, and one that hangs after three seconds.
    ///
    /// A feed pauses while the application is far behind, so it does not show the end of the log. Once this call has
    /// found a partition behind, the client asks the servers for their ends every second until it has caught up.
    /// The first result may therefore understate a large lag.
    ///
    /// ```
    /// # fn example(client: &waltz_client::Client) {
    /// let health = client.health();
    /// if let Some(problem) = health.problem() {
    ///     println!("not ready: {problem}");
    /// }
    /// for (id, partition) in &health.partitions {
    ///     println!("partition {id} lags by {:?} transactions", partition.lag());
    /// }
    /// # }
    /// ```
    pub fn health(&self) -> Health {
        let health = monitor::health_of(&self.shared);
        if monitor::needs_ends(&health) {
            monitor::poll_ends(&self.shared, &self.calls);
        }
        health
    }
}

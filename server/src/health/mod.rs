//! The health endpoint: liveness, readiness and metrics over HTTP.
//!
//! ```text
//!   GET /livez    the node's event loop responded in time
//!   GET /readyz   it is registered and not sick, everything assigned to it can be appended to, and its replicas have
//!                 what they missed while it was away
//!   GET /metrics  metrics in the OpenMetrics format
//! ```
//!
//! The process is ready only if all of its shards are.
//!
//! The endpoint has a thread and a runtime of its own. It queries the node's event loop, which responds between
//! iterations, so it can still report a loop that hangs. It is read-only and exposes no secrets.

mod port;
mod routes;
mod timers;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use port::{ObserverPort, Watcher, observer};
use timers::TimerChecks;
use waltz_archive::ArchiveStatistics;
use waltz_client::ClientConfig;
use waltz_runtime_tokio::JournalStatistics;
use waltz_runtime_tokio::tls::{Tls, Validity};

use crate::config::Settings;
use crate::endpoint::Endpoint;
use crate::listener::HttpListener;

/// How long a connection may say nothing.
const SILENCE: Duration = Duration::from_secs(30);

/// A socket on which the endpoint will answer.
#[derive(Debug)]
pub struct HealthListener {
    endpoint: Endpoint,
    timers: Option<TimerChecks>,
}

/// What the endpoint tells of.
#[derive(Debug)]
struct Told {
    cluster: String,
    /// The first one first.
    shards: Vec<Watched>,
    certificates: Vec<Tls>,
    timers: Option<TimerChecks>,
}

impl Told {
    /// The time of the certificate that ends first.
    fn certificate(&self) -> Option<Validity> {
        self.certificates.iter().filter_map(Tls::validity).min_by_key(|validity| validity.until)
    }
}

/// The handles through which the endpoint monitors one shard.
#[derive(Debug)]
pub struct Watched {
    pub watcher: Watcher,
    /// Counted from 0.
    pub shard: u32,
    /// Its number as a node.
    pub node: u32,
    pub data: PathBuf,
    pub journal: Arc<JournalStatistics>,
    pub archive: Option<Arc<ArchiveStatistics>>,
}

impl HealthListener {
    /// Takes the address, so that one in use is found out before any data is touched.
    ///
    /// # Errors
    /// When it can't be had.
    pub fn bind(address: SocketAddr) -> anyhow::Result<Self> {
        Endpoint::bind(address, "health checks").map(|endpoint| Self { endpoint, timers: None })
    }

    /// Also checks for overdue timers, with a client of this configuration.
    pub(crate) fn check_timers(self, reader: ClientConfig) -> Self {
        Self { timers: Some(TimerChecks::new(reader)), ..self }
    }

    /// Where it listens; never port 0.
    pub fn address(&self) -> SocketAddr {
        self.endpoint.address()
    }

    /// Answers from now on, as long as the process lives, so many connections at once.
    ///
    /// # Errors
    /// When the operating system has no thread, or nothing that a runtime needs, to give.
    pub fn start(
        self,
        settings: &Settings,
        connections: u32,
        shards: Vec<Watched>,
        certificates: Vec<Tls>,
    ) -> anyhow::Result<()> {
        let Self { endpoint, timers } = self;
        let told = Told { cluster: settings.cluster.name.clone(), shards, certificates, timers };
        endpoint.serve("health", move |listener| async move {
            routes::serve(HttpListener::open(listener, connections, SILENCE, None)?, told).await
        })
    }
}

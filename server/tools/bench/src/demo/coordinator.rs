//! The coordinator of the demo's cluster.

use anyhow::Context;
use clap::ValueEnum;
use waltz_launcher::{CoordinatorKind, CoordinatorServer};

/// The kind of coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Coordinator {
    /// On the nodes themselves
    Embedded,
    /// An etcd that the demo starts; needs the Debian package etcd-server
    Etcd,
    /// A ZooKeeper that the demo starts; needs Java and the Debian package libzookeeper-java
    Zookeeper,
}

impl Coordinator {
    /// Starts it, unless a node is it; it runs until it is dropped.
    pub(super) async fn start(self) -> anyhow::Result<Option<CoordinatorServer>> {
        let kind = match self {
            Self::Embedded => return Ok(None),
            Self::Etcd => CoordinatorKind::Etcd,
            Self::Zookeeper => CoordinatorKind::ZooKeeper,
        };
        let started = tokio::task::spawn_blocking(move || CoordinatorServer::start(kind)).await?;
        started.map(Some).context("could not start the coordinator")
    }
}

//! The other clients of `waltz bench append`: idle ones, readers that follow the log, and readers that replay it.
//!
//! They run on a thread of their own, so that the measured clients don't wait behind them in one event loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context;
use clap::Args;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use waltz_admin::command::connect::connect;
use waltz_admin::values::parse_bytes;
use waltz_client::{Client, ClientConfig, NoDatabase};

use super::feed::{Counter, store};
use super::load::{Load, Payloads};

const BACKLOG_RECORD: usize = 1024;

#[derive(Debug, Clone, Copy, Args)]
pub(super) struct BystanderArgs {
    /// Also connect this many append-only clients that stay idle
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=10_000))]
    idle: u32,

    /// Also connect this many clients that apply every transaction
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=10_000))]
    readers: u32,

    /// Also let this many clients read the whole log from its start, again and again
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=64))]
    replaying: u32,

    /// Fill the log with this much data first
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    backlog: Option<u64>,
}

/// They end when this is dropped.
pub(super) struct Bystanders {
    runtime: Option<Runtime>,
    clients: Vec<Client>,
    replays: JoinSet<anyhow::Result<()>>,
    replayed: Arc<AtomicU64>,
}

impl Bystanders {
    pub(super) async fn start(
        args: BystanderArgs,
        load: &Load,
        config: ClientConfig,
    ) -> anyhow::Result<Self> {
        if let Some(bytes) = args.backlog {
            store(
                &config,
                (Payloads::same(BACKLOG_RECORD), bytes / BACKLOG_RECORD as u64),
                256,
                load.partitions,
            )
            .await?;
        }
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .context("could not start a thread")?;
        let thread = runtime.handle().clone();
        let counter = Counter::default();
        let mut all = Self {
            runtime: Some(runtime),
            clients: Vec::new(),
            replays: JoinSet::new(),
            replayed: counter.bytes.clone(),
        };
        for index in 0..args.idle + args.readers {
            all.clients.push(thread.spawn(follow(config.clone(), index >= args.idle)).await??);
        }
        for _ in 0..args.replaying {
            all.replays.spawn_on(replay(config.clone(), counter.clone()), &thread);
        }
        Ok(all)
    }

    /// The bytes of data that the replaying clients have read so far.
    pub(super) fn replayed(&self) -> u64 {
        self.replayed.load(Ordering::Relaxed)
    }

    /// Fails if one of them has failed, or can't reach the end of the log.
    pub(super) async fn finish(mut self) -> anyhow::Result<()> {
        if let Some(ended) = self.replays.try_join_next() {
            ended??;
        }
        self.replays.abort_all();
        for client in &self.clients {
            client.flush().await?;
        }
        Ok(())
    }
}

impl Drop for Bystanders {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Connects a client at the end of the log.
pub(super) async fn follow(config: ClientConfig, applies: bool) -> anyhow::Result<Client> {
    let client = match applies {
        true => connect(config, Counter { starts_at_end: true, ..Counter::default() }).await?,
        false => connect(config, NoDatabase::newest()).await?,
    };
    client.flush().await?;
    Ok(client)
}

async fn replay(config: ClientConfig, counter: Counter) -> anyhow::Result<()> {
    loop {
        let client = connect(config.clone(), counter.clone()).await?;
        client.flush().await.context("could not replay the log")?;
        client.close().await;
    }
}

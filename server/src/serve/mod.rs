//! `waltz serve`: runs one node, or the shards of one process, each of which is a node.
//!
//! ```text
//!   main thread: signals ─▶ threads ─▶ shard: loop, sockets, journal
//!                listener ─▶ dispatcher ───┘   (one shard has the listener itself)
//! ```

mod archiver;
mod coordinator;
mod descriptors;
pub(crate) mod founding;
mod http;
mod journal;
mod kafka;
mod leaving;
mod node;
mod protocol;
mod rates;
mod ready;
mod recording;
mod rereading;
mod security;
mod shard;
mod shards;
mod stop;
mod threads;
mod validation;
mod watchdog;

use std::net::TcpListener;
use std::path::PathBuf;
use std::thread;

use anyhow::Context;
use clap::Args;
use descriptors::Shares;
pub use node::{Conflict, limits, node_config};
use protocol::ProtocolFile;
use ready::{Addresses, announce};
use recording::refuse_requests;
use rereading::{NewRules, Rereading, outlive_hangups};
use shard::{Common, Opened, Prepared, WayIn, connections};
pub use shards::fit_memory;
use stop::{StopSignals, end_with_stdin, report_panics};
use threads::Threads;
use tokio::runtime::{Builder, Handle};
pub use validation::check;
use validation::{Validated, validate};
use waltz_admin::command::exit::Exit;
use waltz_runtime::ProtocolPort;
use waltz_runtime_tokio::Dispatcher;
use watchdog::Watchdog;

use crate::config::{Flags, Listen, LogFormat, environment, load};
use crate::endpoint::{Endpoint, Listeners};
use crate::health::HealthListener;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  waltz serve
  waltz init n1
  waltz serve --node 1 --listen 127.0.0.1:7401 --data n1 --replicas 3
  waltz serve --node 2 --listen 127.0.0.1:7402 --data n2 --coordinator 127.0.0.1:7401

`waltz config example` prints all settings, including those without a flag.")]
pub struct ServeArgs {
    /// The node's configuration file, as `waltz config example` prints it; flags override it
    #[arg(long, value_name = "FILE", env = "WALTZ_CONFIG")]
    config: Option<PathBuf>,

    #[command(flatten)]
    flags: Flags,

    /// Print the ready line as JSON
    #[arg(long)]
    json: bool,

    /// Stop when standard input ends, which it does when the process at its other end dies
    #[arg(long, hide = true)]
    while_stdin_open: bool,
}

/// Runs the command.
///
/// # Errors
/// When the node can't be started, or has to stop.
pub fn run(args: ServeArgs) -> anyhow::Result<Exit> {
    let mut loaded = load(args.config.as_deref(), environment(), &args.flags)?;
    fit_memory(&mut loaded);
    let memory = loaded.describe_memory();
    let has_named_directory = loaded.is_set("node.data");
    let settings = loaded.settings;
    waltz_admin::command::logging::start_with(
        &settings.log.filter.0,
        settings.log.format == LogFormat::Json,
    );
    report_panics();
    let watchdog = Watchdog::start()?;
    if args.while_stdin_open {
        end_with_stdin();
    }
    outlive_hangups()?;
    // First, so that a port in use is found out before any data is touched.
    let address = settings.node.listen.0;
    let listener =
        TcpListener::bind(address).with_context(|| format!("could not listen on {address}"))?;
    let listen = listener.local_addr().context("could not determine the listen address")?;
    let mut protocol = ProtocolFile::of(&settings.node.data);
    let oldest = protocol.finished()?;
    let shards = shards::of(&settings, listen)?;
    let _named = shards[0].named().entered();
    let shares = Shares::claim(&settings, shards.len() as u32);
    let Validated { shards: mut prepared, tls, http_tls } = validate(&settings, listen, shards)?;
    founding::check(&settings, has_named_directory)?;
    node::warn_of_unarchived_retention(&settings);
    for shard in &mut prepared {
        shard.limit_clients(shares);
        shard.accept_from(oldest);
    }
    let certificates: Vec<_> = tls.iter().chain(&http_tls).cloned().collect();
    let health = settings.health.listen.map(|Listen(address)| HealthListener::bind(address));
    let health = health.transpose()?;
    let http = http::listen(&settings)?;
    if let Some(endpoint) = &http {
        prepared[0].has_console_at(endpoint.address());
    }
    let kafka = kafka::listen(&settings)?.map(|endpoint| {
        let advertised = prepared[0].advertise_kafka(endpoint.address());
        (endpoint, advertised)
    });
    let opened = open(prepared)?;
    founding::finish(&settings.node.data)?;
    protocol.record(oldest);
    tracing::info!("{memory}");
    let addresses = Addresses {
        listen,
        health: health.as_ref().map(HealthListener::address),
        http: http.as_ref().map(Endpoint::address),
        kafka: kafka.as_ref().map(|(endpoint, _)| endpoint.address()),
    };
    let runtime = Builder::new_current_thread().enable_io().enable_time().build();
    let runtime = runtime.context("could not start the process' runtime")?;
    // Whoever hears that the node is ready may want it to stop at once.
    let signals = runtime.block_on(async { StopSignals::hear() })?;
    announce(&settings, addresses, args.json)?;
    let is_watched = health.is_some() || watchdog.is_some();
    let ready = opened.into_iter().map(|shard| shard.ready(listen, is_watched));
    let (shards, watched): (Vec<_>, Vec<_>) =
        ready.collect::<anyhow::Result<Vec<_>>>()?.into_iter().unzip();
    if let Some(watchdog) = watchdog {
        watchdog.watch(watched.iter().flatten().map(|shard| shard.watcher.clone()).collect());
    }
    if let Some(health) = health {
        health.check_timers(security::own_reader(&settings, listen)?).start(
            &settings,
            shares.health,
            watched.into_iter().flatten().collect(),
            certificates.clone(),
        )?;
    }
    let listeners = Listeners::default();
    if let Some(endpoint) = http {
        let tls = http_tls.or(tls.clone());
        http::start(endpoint, &settings, listen, shares.http, tls, &listeners)?;
    }
    if let Some(kafka) = kafka {
        kafka::start(kafka, &settings, listen, shares.kafka, tls.clone(), &listeners)?;
    }
    let (rules, new_rules): (Vec<_>, Vec<_>) = shards.iter().map(|_| NewRules::way()).unzip();
    let common = Common { shares, tls: tls.clone() };
    let (ways_in, dispatcher) = match shards.len() {
        1 => (vec![WayIn::Listener(listener)], None),
        count => {
            let config = connections(&settings, common.clone());
            let (dispatcher, entrances) =
                Dispatcher::new(listener, count, shares.arriving as usize, &config);
            (entrances.into_iter().map(WayIn::Entrance).collect(), Some(dispatcher))
        }
    };
    let rereading = Rereading {
        rules,
        config: args.config,
        flags: args.flags,
        settings: settings.clone(),
        listen,
        certificates: certificates.clone(),
    };
    let outcome = runtime.block_on(async {
        certificates.iter().for_each(|tls| tls.keep_watch(&Handle::current()));
        rereading.start()?;
        if settings.recorder.directory.is_none() {
            refuse_requests()?;
        }
        if let Some(dispatcher) = dispatcher {
            tokio::spawn(dispatcher.run());
        }
        let mut threads = Threads::new();
        for ((shard, way_in), rules) in shards.into_iter().zip(ways_in).zip(new_rules) {
            let common = common.clone();
            threads.start(move |stop| shard.run(way_in, common, rules, stop))?;
        }
        threads.supervise(signals, listeners).await
    });
    runtime.shutdown_background();
    outcome.map(|()| Exit::Success)
}

/// Reads all journals back at the same time.
fn open(shards: Vec<Prepared>) -> anyhow::Result<Vec<Opened>> {
    thread::scope(|scope| {
        let opening: Vec<_> =
            shards.into_iter().map(|shard| scope.spawn(|| shard.open())).collect();
        let opened = opening.into_iter().map(|shard| shard.join());
        opened.map(|shard| shard.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

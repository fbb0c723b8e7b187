//! Starts one shard: opens its journal, connects its state machine to the network, archive and coordinator, and runs
//! its event loop.

use std::net::{SocketAddr, TcpListener};

use anyhow::Context;
use tokio::sync::oneshot;
use tracing::Value;
use waltz_archive::{Archive, StorePort};
use waltz_core::access::AccessConfig;
use waltz_core::diagnostics::recorder::Recorder;
use waltz_core::id::{LogId, NodeId};
use waltz_core::io::{Address, Level, Report};
use waltz_core::node::{Node, NodeConfig};
use waltz_core::text::lists::LogNames;
use waltz_core::wire::Version;
use waltz_runtime::node::{World, run_recorded_node};
use waltz_runtime::recorder::FlightRecorder;
use waltz_runtime::{AccessPort, ArchivePort, Observer, ProtocolPort};
use waltz_runtime_tokio::{Entrance, JournalThread, NetConfig, TcpNet, Tls, TokioTimer, run_shard};

use super::coordinator::{Connect, outside};
use super::descriptors::Shares;
use super::leaving::{Leaving, come_back};
use super::protocol::ProtocolFile;
use super::recording::{Recordings, flight_recorder};
use super::rereading::NewRules;
use super::shards::Shard;
use super::{archiver, journal, limits, node_config, rates};
use crate::config::{ArchiveUrl, LogFormat, Settings};
use crate::health::{Watched, observer};

/// A shard whose settings are good.
pub(super) struct Prepared {
    shard: Shard,
    config: NodeConfig,
    /// The coordinator outside of the cluster, if there is one.
    coordinator: Option<Connect>,
}

impl Prepared {
    /// # Errors
    /// When settings don't go together, or a file can't be used.
    pub(super) fn new(
        shard: Shard,
        listen: SocketAddr,
        access: AccessConfig,
    ) -> anyhow::Result<Self> {
        let mut config = node_config(&shard.settings, listen)?;
        config.access = access;
        if shard.is_leaving {
            config.locality.capacity = Some(0);
        }
        let coordinator = outside(&shard.settings)?;
        Ok(Self { shard, config, coordinator })
    }

    /// Limits the shard's clients to its share of the process's file descriptors.
    pub(super) fn limit_clients(&mut self, shares: Shares) {
        self.config.links.clients = shares.clients;
    }

    /// Has the shard accept no protocol version before this one.
    pub(super) fn accept_from(&mut self, oldest: Version) {
        self.config.oldest = oldest;
    }

    /// Has the node tell where its console is.
    pub(super) fn has_console_at(&mut self, http: SocketAddr) {
        self.config.console = Some(self.reachable(http));
    }

    /// Has the node register its Kafka listener, and returns the address that it registers.
    pub(super) fn advertise_kafka(&mut self, listener: SocketAddr) -> Address {
        let configured =
            self.shard.settings.kafka.advertise.as_ref().map(|address| address.0.clone());
        let address = Address(configured.unwrap_or_else(|| self.reachable(listener)));
        self.config.kafka.insert(address).clone()
    }

    /// Returns where others reach a listener. One that listens on every address is at the node's own host.
    fn reachable(&self, listener: SocketAddr) -> String {
        let (process, _) = self.config.address.process_and_shard();
        match process.rsplit_once(':') {
            Some((host, _)) if listener.ip().is_unspecified() => {
                format!("{host}:{}", listener.port())
            }
            _ => listener.to_string(),
        }
    }

    /// Reads the journal back.
    ///
    /// # Errors
    /// When the data or the directory for recordings can't be used.
    pub(super) fn open(self) -> anyhow::Result<Opened> {
        let Self { shard, config, coordinator } = self;
        let _named = shard.named().entered();
        let Settings { node: settings, recorder, .. } = &shard.settings;
        if shard.is_leaving {
            tracing::info!(
                "the number of shards was lowered: this shard is moving its replicas to the others"
            );
        } else if shard.number > 0 {
            let again = || format!("could not use the data directory {}", settings.data.display());
            come_back(&settings.data).with_context(again)?;
        }
        let (node, journal) = journal::open(&shard.settings, config)?;
        let open = |path: &std::path::PathBuf| Recordings::open(path, NodeId(settings.id));
        let recordings = recorder.directory.as_ref().map(open).transpose()?;
        Ok(Opened { shard, node, journal, coordinator, recordings })
    }
}

/// A shard that can begin.
pub(super) struct Opened {
    pub(super) shard: Shard,
    node: Node,
    journal: JournalThread,
    coordinator: Option<Connect>,
    recordings: Option<Recordings>,
}

/// Where connections to a shard come from.
pub(super) enum WayIn {
    /// It is the only one.
    Listener(TcpListener),
    /// The process sorts them.
    Entrance(Entrance),
}

/// What a shard has in common with the others.
#[derive(Debug, Clone)]
pub(super) struct Common {
    pub(super) shares: Shares,
    pub(super) tls: Option<Tls>,
}

/// A shard with all its ports, and who watches it.
pub(super) struct Ready {
    opened: Opened,
    archive: Option<StorePort>,
    observer: Option<Box<dyn Observer>>,
}

impl Opened {
    /// Has it read and write the archive if there is one, and answer those who watch it if anybody does.
    ///
    /// # Errors
    /// When the archive can't be used.
    pub(super) fn ready(
        self,
        listen: SocketAddr,
        is_watched: bool,
    ) -> anyhow::Result<(Ready, Option<Watched>)> {
        let settings = &self.shard.settings;
        let archive = archive(settings)?;
        if let Some(port) = &archive {
            archiver::start(&self.shard, listen, port.statistics())
                .context("could not start to write the archive")?;
        }
        let (observer, watched) = is_watched
            .then(|| {
                let (port, watcher) = observer(settings.health.patience.0);
                let watched = Watched {
                    watcher,
                    shard: self.shard.number,
                    node: settings.node.id,
                    data: settings.node.data.clone(),
                    journal: self.journal.statistics(),
                    archive: archive.as_ref().map(StorePort::statistics),
                };
                (Box::new(port) as Box<dyn Observer>, watched)
            })
            .unzip();
        let observer = match self.shard.is_leaving {
            true => {
                Some(Box::new(Leaving::new(&settings.node.data, observer)) as Box<dyn Observer>)
            }
            false => observer,
        };
        Ok((Ready { opened: self, archive, observer }, watched))
    }
}

impl Ready {
    /// Runs its loop on this thread until it is to stop or can't go on, and says why it ended.
    ///
    /// # Errors
    /// When the loop can't be started.
    pub(super) fn run(
        self,
        way_in: WayIn,
        common: Common,
        rules: NewRules,
        stop: oneshot::Receiver<()>,
    ) -> anyhow::Result<String> {
        let _named = self.opened.shard.named().entered();
        let serving = async move {
            let Self { opened, archive, observer } = self;
            let Opened { shard, node, journal, coordinator, recordings } = opened;
            let config = connections(&shard.settings, common);
            let net = match way_in {
                WayIn::Listener(listener) => {
                    TcpNet::listening(listener, config).context("could not listen")?
                }
                WayIn::Entrance(entrance) => TcpNet::entered(entrance, config),
            };
            let coordinator = coordinator.map(|connect| connect());
            let archive = archive.map(|port| Box::new(port) as Box<dyn ArchivePort>);
            let access = Some(Box::new(rules) as Box<dyn AccessPort>);
            let timer = TokioTimer::new();
            let recorder = recorder(&shard.settings, &node, recordings)?;
            let format = shard.settings.log.format;
            // The first shard's data directory is that of the process.
            let protocol = (shard.number == 0).then(|| {
                Box::new(ProtocolFile::of(&shard.settings.node.data)) as Box<dyn ProtocolPort>
            });
            let world =
                World { net, journal, timer, coordinator, archive, observer, access, protocol };
            let report = Box::new(move |report, names: &_| log(format, report, names));
            let stopped = async {
                // Whoever would say so may be gone.
                let _ = stop.await;
            };
            Ok(run_recorded_node(node, recorder, world, report, stopped).await)
        };
        run_shard(serving).context("could not start the node's loop")?
    }
}

impl Shard {
    /// What lines of the log say of it: a program is told the node in each line, and people which shard it
    /// is where it is a further one.
    pub(super) fn named(&self) -> tracing::Span {
        let Settings { node, cluster, log, .. } = &self.settings;
        match (log.format, self.number) {
            (LogFormat::Json, _) => {
                tracing::error_span!("node", node = node.id, cluster = cluster.name)
            }
            (LogFormat::Text, 0) => tracing::Span::none(),
            (LogFormat::Text, number) => tracing::error_span!("shard", number),
        }
    }
}

/// Starts the reader of trimmed transactions, if the node has an archive.
fn archive(Settings { archive: settings, .. }: &Settings) -> anyhow::Result<Option<StorePort>> {
    let Some(ArchiveUrl(url)) = &settings.url else { return Ok(None) };
    let archive = Archive::open(url.expose())?;
    let archive = if settings.keep.is_some() { archive.in_use() } else { archive };
    let port = StorePort::start(archive, settings.read_memory.0);
    port.map(Some).context("could not start to read the archive")
}

/// What bounds a shard's connections, and secures them.
pub(super) fn connections(settings: &Settings, Common { shares, tls }: Common) -> NetConfig {
    let settings = &settings.limits;
    NetConfig {
        incoming_bytes_in_all: usize::try_from(settings.incoming.0).unwrap_or(usize::MAX),
        // Who is a client and who a node is known once they have said so.
        connections: shares.clients as usize + shares.nodes as usize,
        connections_per_address: settings.connections_per_address.get() as usize,
        handshakes: settings.handshakes.get() as usize,
        rates: rates::of(settings),
        client_rates: rates::of_client(settings),
        tls,
        ..limits(settings).into()
    }
}

fn recorder(
    settings: &Settings,
    node: &Node,
    recordings: Option<Recordings>,
) -> anyhow::Result<Option<FlightRecorder>> {
    let Some(recordings) = recordings else { return Ok(None) };
    let bytes = usize::try_from(settings.recorder.bytes.0).unwrap_or(usize::MAX);
    Ok(Some(flight_recorder(Recorder::new(node, bytes), recordings)?))
}

/// People read what a partition is called, programs its number, and beside it the name that tells its log.
pub(super) fn log(format: LogFormat, report: Report, names: &LogNames) {
    let Report { level, partition, peer, text } = report;
    let number = partition.map(|partition| partition.0);
    let peer = peer.map(|peer| peer.0);
    let named = partition.filter(|partition| partition.log() != LogId::DEFAULT);
    let name = named.map(|partition| names.partition(partition)).map(tracing::field::display);
    let (partition, name): (Option<&dyn Value>, _) = match (format, &name) {
        (LogFormat::Text, Some(name)) => (Some(name), None),
        (_, name) => (number.as_ref().map(|number| number as &dyn Value), name.as_ref()),
    };
    match level {
        Level::Info => tracing::info!(partition, name, peer, "{text}"),
        Level::Warning => tracing::warn!(partition, name, peer, "{text}"),
        Level::Error => tracing::error!(partition, name, peer, "{text}"),
    }
}

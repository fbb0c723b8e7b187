//! The application's Kafka group: a listener, and a consumer that starts at the earliest offset if it has none.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::ensure;
use futures_util::future::select;
use madsim::time::sleep;
use waltz_client::operator::NodeId;
use waltz_client::{Client, NoDatabase, Transaction};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::io::Address;
use waltz_kafka::{Broker, BrokerConfig, ErrorCode};
use waltz_runtime_sim::{Crash, SimWorld};

use super::shop::LOG;
use crate::jobs::PARTITIONS;
use crate::kafka::readers::wire::{Code, Connection, EARLIEST, Member, Wait};
use crate::restores::site::{KAFKA_HOST, Site};
use crate::restores::{Scene, retry};

const NAMES: (&str, &str) = ("reports", LOG);
const COUNT: usize = PARTITIONS as usize;
const PAUSE: Duration = Duration::from_millis(400);
/// The errors that say that the group's offsets are not of this log. The operator resets them then.
const REFUSALS: [Code; 2] =
    [ErrorCode::PolicyViolation as Code, ErrorCode::OffsetOutOfRange as Code];

#[derive(Clone)]
pub(super) struct Group {
    world: SimWorld,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Debug, Default)]
struct Seen {
    /// The offsets that the group has got of each partition.
    offsets: [BTreeSet<i64>; COUNT],
    error: Option<Code>,
}

impl Group {
    pub(super) fn new(scene: &Scene) -> Self {
        Self { world: scene.world.clone(), seen: Arc::default() }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("a panic ends the run")
    }

    /// Starts the listener and the consumer, and kills the previous ones.
    pub(super) fn start(&self, site: &Site) {
        let group = self.clone();
        let advertised = Address(KAFKA_HOST.to_owned());
        let config = BrokerConfig {
            node: NodeId(1),
            advertised: advertised.clone(),
            client: site.config(DEFAULT_LOG),
            key_label: String::new(),
            read_memory: 8 << 20,
            feeds: 32,
        };
        drop(self.world.start(&advertised, |host| async move {
            let runtime = host.runtime();
            let broker = Broker::new(config, host.runtime(), move |config| {
                Client::connect_on(runtime.clone(), config, NoDatabase::newest())
            });
            loop {
                let (near, far) = tokio::io::duplex(64 << 10);
                let serve = pin!(broker.serve(far, Ipv4Addr::LOCALHOST.into()));
                select(serve, pin!(group.consume(Connection::over(near)))).await;
                sleep(PAUSE).await;
            }
        }));
    }

    pub(super) fn stop(&self) {
        self.world.crash(&Address(KAFKA_HOST.to_owned()), Crash::Process);
    }

    /// Reads until a request fails.
    async fn consume(&self, mut listener: Connection) {
        let code = loop {
            match self.poll(&mut listener).await {
                Ok(()) => sleep(PAUSE).await,
                Err(code) => break code,
            }
        };
        self.seen().error = Some(code);
        if REFUSALS.contains(&code) {
            // If this fails, the next consumer is refused again.
            let _ = listener.commit(NAMES, &Member::NONE, &[0; COUNT]).await;
        }
    }

    /// Fetches once from the committed offsets, and commits.
    async fn poll(&self, listener: &mut Connection) -> Result<(), Code> {
        let committed = listener.committed(NAMES, COUNT, 1).await?;
        committed.error?;
        let mut positions = committed.offsets.into_iter().collect::<Result<Vec<_>, _>>()?;
        if positions.contains(&-1) {
            positions = listener.list_offsets(LOG, COUNT, EARLIEST).await?;
        }
        let answers = listener.fetch(LOG, &positions, Wait { millis: 100, min_bytes: 1 }).await?;
        for (partition, answer) in answers.into_iter().enumerate() {
            for (offsets, _) in answer?.batches {
                positions[partition] = offsets.end;
                self.seen().offsets[partition].extend(offsets);
            }
        }
        listener.commit(NAMES, &Member::NONE, &positions).await
    }

    /// The group gets every transaction of the log, apart from the bookkeeping of workers.
    pub(super) async fn judge(&self, log: &[Vec<Transaction>]) -> anyhow::Result<()> {
        retry(async || {
            let Seen { offsets, error } = &*self.seen();
            let is_missed = |one: &&Transaction| {
                !matches!(one.event(), Some("waltz-jobs" | "waltz-checkpoint"))
                    && !offsets[one.partition().0 as usize].contains(&(one.id().0 as i64))
            };
            let missed = log.iter().flatten().find(is_missed).map(|it| (it.partition(), it.id()));
            ensure!(missed.is_none(), "it lacks {missed:?}; its last error was {error:?}");
            Ok(())
        })
        .await
    }
}

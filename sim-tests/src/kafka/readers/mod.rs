//! Runs in which consumers send real Kafka requests to the listeners (`--set kafka-readers`). They have two checks:
//!
//! - A reader that gets no error has missed no record. `reader.rs` checks this through the storm, and `histories.rs`
//!   afterwards for a replaced log and gaps in the archive.
//! - One token's requests never make another token's fail (`neighbours.rs`).

mod histories;
mod neighbours;
mod reader;
pub(crate) mod wire;

use std::time::Duration;

use futures_util::future::join_all;
use madsim::time::{sleep, timeout};
use reader::Reader;
use waltz_client::operator::{Log, LogSettings, NodeId, OperatorRequest};
use waltz_client::{AppendRequest, Client, NoDatabase, PartitionId, Partitions};
use waltz_core::access::{AccessConfig, Bearer, Role, TokenHash};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_runtime_sim::SimRuntime;
use wire::{Code, Connection, LATEST};

use super::PAUSE;
use super::listeners::Listeners;
use super::oracle::Oracle;
use crate::plan::{FaultKind, Plan};
use crate::workloads::{Stage, TIMEOUT, late_host};

const PARTITIONS: u32 = 2;
/// The token of the operator and the writer.
pub(crate) const ADMIN: &str = "admin";
/// The token that reads the logs `default` and [`REPLACED`].
const REPORTS: &str = "reports";
const REPLACED: &str = "orders";
/// A log, and the token that may read only that log.
const NOISY: &str = "noisy";

/// Makes a plan one of these runs.
pub(crate) fn prepare(plan: &mut Plan) {
    use FaultKind::{
        Blackout, CoordinatorOutage, Delay, Drift, Duel, Duplication, Flap, Jump, Kill, Loss,
        OneWay, Pause, Power, Reset, SlowDisk, SlowLink, Split,
    };
    super::prepare(plan);
    plan.kafka_readers = true;
    plan.archive = true;
    plan.retention = Default::default();
    plan.shape.partitions = PARTITIONS;
    // No record is lost or trimmed, so every offset can be read.
    let kept = [
        Blackout,
        CoordinatorOutage,
        Delay,
        Drift,
        Duel,
        Duplication,
        Flap,
        Jump,
        Kill,
        Loss,
        OneWay,
        Pause,
        Power,
        Reset,
        SlowDisk,
        SlowLink,
        Split,
    ];
    plan.faults.retain(|fault, _| kept.contains(fault));
}

pub(crate) fn access() -> AccessConfig {
    let mut access = AccessConfig::default();
    // Simulated nodes have no certificates.
    access.allow(Bearer::Anyone, Role::Node);
    access.allow(Bearer::Token(TokenHash::of(ADMIN)), Role::Admin);
    for (token, log) in [(REPORTS, DEFAULT_LOG), (REPORTS, REPLACED), (NOISY, NOISY)] {
        let logs = log.parse().expect("a name is a pattern");
        let allowed = access.allow_in(logs, Bearer::Token(TokenHash::of(token)), Role::Reader);
        allowed.expect("readers can be limited to logs");
    }
    access
}

/// What all parts of a run share.
#[derive(Clone)]
struct Site {
    stage: Stage,
    listeners: Listeners,
    oracle: Oracle,
    runtime: SimRuntime,
}

impl Site {
    /// Connects to a node's listener, or to any.
    async fn connect(&self, node: Option<NodeId>, token: &str) -> Result<Connection, Code> {
        let any = || NodeId(1 + self.stage.world.random().bits() as u32 % self.stage.plan.services);
        Connection::open(&self.listeners, node.unwrap_or_else(any), token).await
    }

    /// Connects an admin's client to a log, once that exists.
    async fn client(&self, log: &str) -> Client {
        let config = self.stage.client_config().log(log);
        loop {
            match Client::connect_on(self.runtime.clone(), config.clone(), NoDatabase::newest())
                .await
            {
                Ok(client) => return client,
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    async fn operator(&self) -> Client {
        let config = self.stage.client_config().partitions(Partitions::none());
        let connected = Client::connect_on(self.runtime.clone(), config, NoDatabase::newest());
        connected.await.expect("nobody gives up")
    }

    /// Creates a log with one partition and these records, in place of any log of this name.
    async fn create_log(&self, name: &str, records: usize, bytes: usize) {
        let operator = self.operator().await;
        let find = async || {
            let logs = operator.logs().await.unwrap_or_default();
            logs.into_iter().find(|(_, log)| log.name == name).map(|(id, _)| id)
        };
        let old = find().await;
        loop {
            let name = name.to_owned();
            let settings = LogSettings::default();
            let request = match find().await {
                None => OperatorRequest::CreateLog {
                    log: Log { name, partitions: 1, replicas: 1, settings },
                },
                Some(id) if old == Some(id) => OperatorRequest::DeleteLog { name, id },
                Some(_) => break,
            };
            // The next look shows whether it worked.
            let _ = operator.operate(request).await;
            sleep(PAUSE).await;
        }
        append(&self.client(name).await, records, bytes).await;
    }

    /// Returns the ends of the partitions of the log `default`.
    async fn ends(&self) -> Vec<i64> {
        loop {
            if let Ok(mut connection) = self.connect(None, REPORTS).await
                && let Ok(ends) =
                    connection.list_offsets(DEFAULT_LOG, PARTITIONS as usize, LATEST).await
            {
                return ends;
            }
            sleep(PAUSE).await;
        }
    }

    /// Reports a part of the run that does not end.
    async fn within_timeout(&self, what: &str, part: impl Future<Output = ()>) {
        if timeout(TIMEOUT, part).await.is_err() {
            self.oracle.accuse(format!("{what} does not end"));
        }
    }
}

/// Appends records to partition 0, each at a later millisecond.
async fn append(client: &Client, records: usize, bytes: usize) {
    for _ in 0..records {
        while client.append(PartitionId(0), AppendRequest::new(vec![0; bytes])).await.is_err() {
            sleep(PAUSE).await;
        }
        sleep(Duration::from_millis(2)).await;
    }
}

/// Returns the number of acknowledged commits, and the violations.
pub(crate) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    let listeners = Listeners::new(stage);
    let stage = stage.clone();
    let oracle = Oracle::default();
    let world = stage.world.clone();
    let checked = oracle.clone();
    let run = world.start(&late_host(), |host| async move {
        let site = Site { stage, listeners, oracle, runtime: host.runtime() };
        let Some(commits) = read_through_storm(&site).await else { return 0 };
        site.within_timeout("the work of two tokens", neighbours::check(&site)).await;
        site.within_timeout("reading a replaced log", histories::replace_log(&site)).await;
        site.within_timeout("reading around gaps", histories::leave_gaps(&site)).await;
        commits
    });
    (run.await.expect("nobody ends this process"), checked.finish().1)
}

/// Has a member and a consumer without membership read the log `default`, while consumers and listeners are killed.
/// Returns the number of their commits, or `None` if the storm does not end.
async fn read_through_storm(site: &Site) -> Option<u64> {
    let Stage { world, plan, recovery, .. } = &site.stage;
    let mut random = world.random();
    let end = world.now() + plan.storm;
    let writer = madsim::task::spawn({
        let site = site.clone();
        async move {
            let client = site.client(DEFAULT_LOG).await;
            for number in (0..).take_while(|_| site.stage.world.now() < end) {
                // The log decides what must be read, so an append may fail.
                let _ =
                    client.append(PartitionId(number % PARTITIONS), AppendRequest::new("a")).await;
                sleep(PAUSE / 2).await;
            }
        }
    });
    let create = |is_member| {
        let names = (REPORTS, format!("member-{is_member}"), DEFAULT_LOG);
        Reader::create(site, names, PARTITIONS as usize, is_member)
    };
    let Ok(readers) = timeout(plan.storm + TIMEOUT, join_all([true, false].map(create))).await
    else {
        site.oracle.accuse("no group can commit".to_owned());
        return None;
    };
    let start = |reader: &Reader| madsim::task::spawn(reader.clone().run());
    let mut running: Vec<_> = readers.iter().map(start).collect();
    while world.now() < end {
        sleep(random.between(Duration::ZERO, 10 * PAUSE)).await;
        match random.bits() as usize % 8 {
            0 => site.listeners.start(random.bits() as u32 % plan.services),
            other => std::mem::replace(&mut running[other % 2], start(&readers[other % 2])).abort(),
        }
    }
    recovery.wait().await?;
    let catch_up = async {
        writer.await.expect("nobody ends the writer");
        let ends = site.ends().await;
        join_all(readers.iter().map(|reader| reader.until_committed(&ends))).await;
        for reader in readers.iter().filter(|reader| reader.seen().next != ends) {
            let group = &reader.group;
            let seen = reader.seen();
            site.oracle.accuse(format!("{group} has committed what it has not read: {seen:?}"));
        }
    };
    site.within_timeout("reading to the end of the log", catch_up).await;
    running.iter().for_each(|task| task.abort());
    Some(readers.iter().map(|reader| reader.seen().commits).sum())
}

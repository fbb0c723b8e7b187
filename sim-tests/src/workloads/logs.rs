//! Workload that repeatedly creates, uses, renames and deletes logs under the same two names during the fault phase.
//! Each record names its intended log, so a record in the wrong log is detected.

use std::collections::BTreeSet;
use std::time::Duration;

use madsim::time::{Instant, sleep, timeout};
use tokio::sync::oneshot;
use waltz_client::errors::ConnectError;
use waltz_client::operator::{
    Log, LogChange, LogId, LogSettings, OperateError, OperatorRefusal, OperatorRequest,
};
use waltz_client::{
    AppendRequest, Client, ClientConfig, FeedOptions, Mark, NoDatabase, PartitionId, Partitions,
};
use waltz_core::io::Address;
use waltz_core::time::Random;
use waltz_runtime::Runtime;

use super::{Stage, TIMEOUT};
use crate::history::JournalHistory;

const NAMES: [&str; 2] = ["orders", "payments"];
const P: PartitionId = PartitionId(0);
/// How long nodes may take to hear of something before it is asked for again.
const PAUSE: Duration = Duration::from_millis(100);
/// After so many answers that there is no such log nobody asks once more: no node is cut off for so long.
const DOUBTS: u32 = 100;
/// No node's lease lasts this long, even on a slow clock. After that, no node may deny that a log exists.
const LONGEST_LEASE: Duration = Duration::from_secs(4);
/// How many records a log gets at most before it is deleted.
const RECORDS: u64 = 8;

/// Has one process keep logs until the storm is over, and once more after it. Says what was not as it must be.
pub(crate) async fn keep(stage: &Stage, random: Random) -> Vec<String> {
    let until = stage.world.now() + stage.plan.storm;
    let config = stage.client_config();
    let world = stage.world.clone();
    let replicas = stage.plan.shape.replicas;
    let (done, end) = oneshot::channel();
    drop(stage.world.start(&Address("keeper".to_owned()), move |host| async move {
        let runtime = host.runtime();
        let operator = config.clone().partitions(Partitions::none());
        let operator = Client::connect_on(runtime.clone(), operator, NoDatabase::newest()).await;
        let operator = operator.expect("nobody gives up");
        let last = LogId(0);
        let former = None;
        let mut keeper = Keeper { runtime, config, operator, replicas, random, last, former };
        let mut broken = Vec::new();
        loop {
            let is_last = world.now() >= until;
            broken.extend(keeper.live(is_last).await);
            if is_last || !broken.is_empty() {
                break;
            }
        }
        // Nobody listens any more if this took too long.
        let _ = done.send(broken);
        std::future::pending::<()>().await;
    }));
    match timeout(stage.plan.storm + 2 * TIMEOUT, end).await {
        Ok(broken) => broken.expect("nobody ends its process"),
        Err(_) => vec!["whoever keeps the named logs did not come to an end".to_owned()],
    }
}

/// Waits until no disk has anything of the named logs, all of which were deleted. Says where something is left.
pub(crate) async fn are_gone(history: &JournalHistory) -> Vec<String> {
    let left = || {
        let logs = history.logs_left();
        let named = logs.iter().flat_map(|(disk, logs)| logs.iter().map(move |log| (disk, log)));
        let named = named.filter(|(_, (one, log))| {
            **one != PartitionId::RECORD && one.log() != LogId::DEFAULT && log.start() < log.last()
        });
        let texts = named.map(|(disk, (one, _))| format!("{disk:?} keeps records of {one}"));
        texts.collect::<Vec<_>>()
    };
    let gone = async {
        while !left().is_empty() {
            sleep(PAUSE).await;
        }
    };
    match timeout(TIMEOUT, gone).await {
        Ok(()) => Vec::new(),
        Err(_) => left(),
    }
}

struct Keeper<R> {
    runtime: R,
    config: ClientConfig,
    operator: Client,
    replicas: u32,
    random: Random,
    /// The number of the newest log.
    last: LogId,
    /// The log that had the next one's name until now, and its number.
    former: Option<(&'static str, LogId)>,
}

impl<R: Runtime + Clone> Keeper<R> {
    /// One log's life: it is made, written, read and deleted, or renamed to make room for the next one.
    async fn live(&mut self, is_last: bool) -> Vec<String> {
        let former = self.former.take();
        let name = former.map_or(NAMES[(self.random.bits() % 2) as usize], |(name, _)| name);
        let id = self.make(name).await;
        let mut broken = Vec::new();
        let client = self.connect(name, &mut broken).await;
        let mut committed = BTreeSet::new();
        let mut sent = BTreeSet::new();
        for number in 0..1 + self.random.bits() % RECORDS {
            let data = format!("{name} {} {number}", id.0);
            sent.insert(data.clone());
            if client.append(P, AppendRequest::new(data.clone())).await.is_ok() {
                committed.insert(data);
            }
        }
        let read = read(&self.operator, name).await;
        let once: BTreeSet<_> = read.iter().cloned().collect();
        if once.len() != read.len() || !once.is_subset(&sent) || !committed.is_subset(&once) {
            broken.push(format!(
                "log {name} of number {} has {read:?}; sent were {sent:?}, committed {committed:?}",
                id.0
            ));
        }
        if let Some((name, id)) = former {
            self.delete(&renamed(name), id).await;
        }
        if !is_last && self.random.bits().is_multiple_of(2) {
            self.rename(name, id).await;
            self.former = Some((name, id));
            client.close().await;
            return broken;
        }
        let mut follower = client.feed(P, Mark::NONE);
        self.delete(name, id).await;
        let end = async {
            while let Some(transaction) = follower.next().await {
                if let Err(error) = transaction {
                    return Some(error);
                }
            }
            None
        };
        match timeout(TIMEOUT, end).await {
            Ok(Some(_)) => {}
            other => broken.push(format!("who followed log {name} when it was deleted: {other:?}")),
        }
        client.close().await;
        broken
    }

    async fn make(&mut self, name: &str) -> LogId {
        loop {
            let name = name.to_owned();
            let settings = LogSettings::default();
            let log = Log { name: name.clone(), partitions: 1, replicas: self.replicas, settings };
            // Whatever is answered, it may have been made.
            drop(self.operator.operate(OperatorRequest::CreateLog { log }).await);
            let logs = self.operator.logs().await.unwrap_or_default();
            let made = logs.iter().find(|(id, log)| log.name == name && *id > self.last);
            if let Some((id, _)) = made {
                self.last = *id;
                return *id;
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks any node, as every service does that is told the name alone.
    async fn connect(&self, name: &str, broken: &mut Vec<String>) -> Client {
        let listed = Instant::now();
        loop {
            let is_known_to_all = listed.elapsed() > LONGEST_LEASE;
            let config = self.config.clone().log(name);
            match Client::connect_on(self.runtime.clone(), config, NoDatabase::newest()).await {
                Ok(client) => return client,
                Err(ConnectError::Unreachable { addresses, reason })
                    if addresses.is_empty() && is_known_to_all =>
                {
                    broken.push(format!(
                        "refusals: log {name} exists, and a client was told: {reason}"
                    ));
                }
                // A node may not have heard of it.
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    async fn rename(&self, name: &str, id: LogId) {
        loop {
            let change = LogChange { name: Some(renamed(name)), partitions: None, settings: None };
            let request = OperatorRequest::AlterLog { name: name.to_owned(), change };
            drop(self.operator.operate(request).await);
            let logs = self.operator.logs().await.unwrap_or_default();
            // A node that is cut off may still know another log of that name.
            if logs.iter().any(|(one, log)| *one == id && log.name == renamed(name)) {
                return;
            }
            sleep(PAUSE).await;
        }
    }

    async fn delete(&self, name: &str, id: LogId) {
        // A node that is cut off may not know of it, and it may have been deleted when this was asked first.
        let mut unknown = 0;
        while unknown < DOUBTS {
            let request = OperatorRequest::DeleteLog { name: name.to_owned(), id };
            match self.operator.operate(request).await {
                Ok(()) => return,
                Err(OperateError::Refused(OperatorRefusal::UnknownLog { .. })) => unknown += 1,
                Err(_) => unknown = 0,
            }
            sleep(PAUSE).await;
        }
    }
}

fn renamed(name: &str) -> String {
    format!("{name}.old")
}

/// What a log holds by now.
pub(crate) async fn read(client: &Client, name: &str) -> Vec<String> {
    'again: loop {
        let mut feed = client.log(name).feed_with(P, Mark::NONE, FeedOptions::new().until_now());
        let mut read = Vec::new();
        while let Some(transaction) = feed.next().await {
            let data = match transaction {
                Ok(transaction) => transaction.bytes().await.ok(),
                Err(_) => None,
            };
            let Some(data) = data else {
                // A node may not have heard of it.
                sleep(PAUSE).await;
                continue 'again;
            };
            read.push(String::from_utf8_lossy(&data).into_owned());
        }
        return read;
    }
}

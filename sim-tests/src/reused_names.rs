//! Scenario in which a log is renamed and its name reused while one node is cut off from the coordinator.
//!
//! Clients that connect through that node afterwards must use the new log or fail. A client that connected earlier must
//! keep the renamed log. With an external coordinator, new clients must also be served while it is down.

use std::time::Duration;

use anyhow::{Context, ensure};
use madsim::time::{sleep, timeout};
use waltz_client::operator::{Log, LogChange, LogSettings, OperatorRequest};
use waltz_client::{
    AppendRequest, Client, ClientConfig, Mark, NoDatabase, PartitionId, Partitions, TransactionId,
};
use waltz_core::coordinator::LEASE_GRACE;
use waltz_core::io::Address;
use waltz_core::time::Random;
use waltz_runtime::Runtime;

use crate::cluster::address;
use crate::plan::Plan;
use crate::workloads::logs::read;
use crate::workloads::{Stage, TIMEOUT};

const NAME: &str = "orders";
const RENAMED: &str = "orders.old";
const P: PartitionId = PartitionId(0);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// All leases of nodes without a coordinator have ended after this time.
const LEASES_END: Duration = Duration::from_secs(4);
/// The node stays cut off for up to this long after the name is reused.
const LONGEST_CUT: Duration = Duration::from_secs(4);

/// Makes a plan one of these runs. The cluster must be able to replace any one node.
pub(crate) fn prepare(plan: &mut Plan) {
    let nodes = plan.shape.nodes.max(3);
    let shape = &mut plan.shape;
    shape.nodes = nodes;
    shape.storages = nodes;
    shape.servers = nodes;
    shape.replicas = 3;
    plan.logs = false;
    plan.reused_names = true;
}

/// Runs the scenario after the fault phase. Returns the number of transactions, and the first violation.
pub(crate) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    // A cluster that does not recover is reported by the caller.
    stage.recovery.wait().await;
    let world = &stage.world;
    let random = stage.world.random();
    let stage = stage.clone();
    let run = world.start(&Address("renamer".to_owned()), move |host| async move {
        let scenario = Scenario { runtime: host.runtime(), stage };
        timeout(TIMEOUT, Box::pin(scenario.run(random)))
            .await
            .ok()
            .context("a call does not end")?
    });
    match run.await.expect("nobody kills the process") {
        Ok(committed) => (committed, Vec::new()),
        Err(violation) => (0, vec![format!("reused names: {violation:#}")]),
    }
}

struct Scenario<R> {
    runtime: R,
    stage: Stage,
}

impl<R: Runtime + Clone> Scenario<R> {
    async fn run(&self, mut random: Random) -> anyhow::Result<u64> {
        let nodes = self.stage.plan.shape.nodes;
        let early = self.create(0, 1).await;
        early.append(P, AppendRequest::new("old")).await?;
        self.check_without_coordinator().await?;

        let view = early.cluster().await?;
        let server = view.partitions[0].owner.filter(|_| !random.bits().is_multiple_of(4));
        let stale = server.map_or((random.bits() % u64::from(nodes)) as u32, |node| node.0 - 1);
        let other = (stale + 1) % nodes;
        let is_isolated = random.bits().is_multiple_of(3);
        self.cut_off(stale, is_isolated);
        self.rename(other).await;
        // If no log gets the name, all nodes behave like one that has not learned of the new log yet.
        let is_reused = !random.bits().is_multiple_of(4);
        if is_reused {
            self.create(other, 2).await.append(P, AppendRequest::new("new")).await?;
        } else {
            sleep(LEASE_GRACE).await;
        }

        let reconnect = async {
            sleep(random.between(Duration::ZERO, LONGEST_CUT)).await;
            self.reconnect();
        };
        let (late, ()) = tokio::join!(Box::pin(self.check_late_clients(stale)), reconnect);
        late?;

        early.append(P, AppendRequest::new("early")).await.context("the early client fails")?;
        let old = read(&early, RENAMED).await;
        ensure!(old == ["old", "early"], "the renamed log has {old:?}");
        for node in view.nodes {
            let consumers = early.consumers(Some(node.node)).await?;
            ensure!(consumers.is_empty(), "the renamed log has the consumers {consumers:?}");
        }
        let new = if is_reused { read(&early, NAME).await.len() } else { 0 };
        Ok((old.len() + new) as u64)
    }

    /// A new client reads the log while no node has a lease.
    async fn check_without_coordinator(&self) -> anyhow::Result<()> {
        let Some(outside) = self.stage.cluster.outside() else { return Ok(()) };
        // Lets every node learn of the log.
        sleep(LEASES_END).await;
        (0..self.stage.plan.shape.nodes).for_each(|node| outside.cut(node, true));
        sleep(LEASES_END).await;
        let client = self.connect(self.config(0).log(NAME)).await;
        let fetched = client.fetch(P, TransactionId(0)).await?.bytes().await?;
        let fed = read(&client, NAME).await;
        ensure!(fetched == "old" && fed == ["old"], "a new client reads {fetched:?} and {fed:?}");
        self.reconnect();
        sleep(LEASES_END).await;
        Ok(())
    }

    /// Makes each kind of call as the first one of a client that connects through the stale node. Any call may fail.
    /// `run` checks afterwards that the writes have not reached the renamed log.
    async fn check_late_clients(&self, stale: u32) -> anyhow::Result<()> {
        let config = self.config(stale).log(NAME);
        let fetch = async |config: ClientConfig| {
            let client = self.connect(config).await;
            client.fetch(P, TransactionId(0)).await.ok()?.bytes().await.ok()
        };
        let feed = async {
            let client = self.connect(config.clone()).await;
            client.feed(P, Mark::NONE).next().await?.ok()?.bytes().await.ok()
        };
        let register = async {
            let consumer = "late".to_owned();
            let mark = Mark::NONE;
            let request = OperatorRequest::AdvanceConsumer { partition: P, consumer, mark };
            self.connect(config.clone()).await.operate(request).await.ok()
        };
        let append = async {
            // A mount shows a deposed server that it is deposed, so the reads come first.
            sleep(RETRY_PAUSE).await;
            let client = self.connect(config.clone().partitions(Partitions::All)).await;
            client.append(P, AppendRequest::new("late")).await.ok()
        };
        let (fetched, while_named, fed, _, _) = tokio::join!(
            attempt(fetch(config.clone())),
            attempt(fetch(config.clone().log_while_named(NAME))),
            attempt(feed),
            attempt(register),
            attempt(append),
        );
        let results = [fetched, while_named, fed];
        ensure!(
            results.iter().flatten().all(|data| data == "new"),
            "late clients read {results:?}"
        );
        Ok(())
    }

    /// Creates the log through a node, so that there are `count` named logs, and returns a client of it.
    async fn create(&self, node: u32, count: usize) -> Client {
        let name = NAME.to_owned();
        let settings = LogSettings::default();
        let log = Log { name, partitions: 1, replicas: 3, settings };
        self.operate(node, OperatorRequest::CreateLog { log }, |names| names.len() == count).await;
        self.connect(self.config(node).log(NAME).partitions(Partitions::All)).await
    }

    async fn rename(&self, node: u32) {
        let change = LogChange { name: Some(RENAMED.to_owned()), partitions: None, settings: None };
        let request = OperatorRequest::AlterLog { name: NAME.to_owned(), change };
        self.operate(node, request, |names| names == [RENAMED]).await;
    }

    /// Repeats a request until the names of the logs show its effect. A request that fails may have had it too.
    async fn operate(
        &self,
        node: u32,
        request: OperatorRequest,
        is_done: impl Fn(&[String]) -> bool,
    ) {
        let operator = self.connect(self.config(node)).await;
        loop {
            drop(operator.operate(request.clone()).await);
            let logs = operator.logs().await.unwrap_or_default();
            if is_done(&logs.into_iter().map(|(_, log)| log.name).collect::<Vec<_>>()) {
                return;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Cuts a node off from the coordinator, and from the other nodes if `is_isolated` or if they are the coordinator.
    fn cut_off(&self, node: u32, is_isolated: bool) {
        let outside = self.stage.cluster.outside();
        if let Some(outside) = outside {
            outside.cut(node, true);
        }
        if is_isolated || outside.is_none() {
            let mut others = self.stage.cluster.addresses();
            others.retain(|other| *other != address(node));
            self.stage.world.network().partition(&[&[address(node)], &others]);
        }
    }

    fn reconnect(&self) {
        self.stage.world.network().heal_all();
        if let Some(outside) = self.stage.cluster.outside() {
            (0..self.stage.plan.shape.nodes).for_each(|node| outside.cut(node, false));
        }
    }

    /// The settings of a client that knows only this node's address, and mounts nothing.
    fn config(&self, node: u32) -> ClientConfig {
        let config = self.stage.client_config().partitions(Partitions::none());
        ClientConfig { bootstrap: vec![address(node)], ..config }
    }

    async fn connect(&self, config: ClientConfig) -> Client {
        loop {
            let runtime = self.runtime.clone();
            let config = config.clone();
            match Client::connect_on(runtime, config, NoDatabase::newest()).await {
                Ok(client) => return client,
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }
}

/// Gives a call enough time to outlast the cut.
async fn attempt<T>(call: impl Future<Output = Option<T>>) -> Option<T> {
    timeout(3 * LONGEST_CUT, Box::pin(call)).await.ok().flatten()
}

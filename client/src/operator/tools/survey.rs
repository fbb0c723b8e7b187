//! Queries all live nodes concurrently for their status, metadata or consumers, on behalf of admin tools.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::StreamExt;
use futures_util::future::{Either, join, select};
use futures_util::stream::FuturesUnordered;
use waltz_protocol::text::lists::LogNames;
use waltz_protocol::time::Time;

use crate::errors::ClientError;
use crate::operator::{
    ClusterView, ConsumerLag, LogId, NodeId, NodeInfo, NodeInspection, NodeStatus, PartitionStatus,
};
use crate::{Client, PartitionId};

/// How long a node that has just started may take to load the cluster metadata.
const HEARING: Duration = Duration::from_secs(2);
/// The polling interval while waiting for a node.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The minimum time that the other nodes get after the first node has answered.
const GRACE: Duration = Duration::from_secs(1);

/// One node's view of the cluster, together with each live node's own status.
#[derive(Debug)]
pub struct Survey {
    /// The cluster as the node that was reached knows it.
    pub view: ClusterView,
    /// What each live node answered, or why it did not.
    pub answers: BTreeMap<NodeId, Result<NodeStatus, ClientError>>,
    /// Each node's release, its view of the metadata quorum, and its health measurements.
    pub standings: BTreeMap<NodeId, NodeInfo>,
    /// The names of the cluster's logs.
    pub names: LogNames,
}

impl Survey {
    /// Queries all live nodes concurrently, and warns about each node that does not answer.
    ///
    /// # Errors
    /// When no node describes the cluster.
    pub async fn take(client: &Client) -> anyhow::Result<Self> {
        let view = describe(client).await?;
        let ask = |client: Client, node| async move {
            let (status, info) = join(client.status(Some(node)), client.standing(node)).await;
            Ok((status?, info.ok()))
        };
        let mut answers = BTreeMap::new();
        let mut infos = BTreeMap::new();
        for (node, told) in ask_all(client, &view, ask).await? {
            let status = told.map(|(status, info)| {
                infos.extend(info.map(|info| (node, info)));
                status
            });
            answers.insert(node, status);
        }
        let logs: Vec<_> = view.partitions.iter().map(|one| one.partition.log()).collect();
        let names = names(client, &logs).await;
        Ok(Self { view, answers, standings: infos, names })
    }

    /// Whether a node is live in the cluster view, and its status request has not timed out.
    pub fn is_up(&self, node: NodeId) -> bool {
        let is_live = self.view.nodes.iter().any(|view| view.node == node && view.live);
        is_live && !matches!(self.answers.get(&node), Some(Err(ClientError::TimedOut(_))))
    }

    /// Returns the future voters, if any node reports that the metadata quorum is changing.
    pub fn next_keepers(&self) -> Option<&BTreeSet<NodeId>> {
        self.standings.values().find_map(|info| info.next_keepers.as_ref())
    }

    /// What a node said of itself, if it answered.
    pub fn status(&self, node: NodeId) -> Option<&NodeStatus> {
        self.answers.get(&node)?.as_ref().ok()
    }

    /// What the nodes that answered said of themselves.
    pub fn statuses(&self) -> impl Iterator<Item = &NodeStatus> {
        self.answers.values().filter_map(|answer| answer.as_ref().ok())
    }

    /// Returns each partition's status according to its server. If two nodes briefly claim the same partition, the
    /// higher session wins.
    pub fn served(&self) -> BTreeMap<PartitionId, &PartitionStatus> {
        let mut served = BTreeMap::<_, &PartitionStatus>::new();
        for status in self.statuses().flat_map(|node| &node.partitions) {
            let newest = served.entry(status.partition).or_insert(status);
            if newest.session < status.session {
                *newest = status;
            }
        }
        served
    }
}

/// The cluster as the node that was reached knows it. One that has just started is given a moment to read the cluster
/// metadata.
///
/// # Errors
/// When no node is reached that knows the cluster.
pub async fn describe(client: &Client) -> anyhow::Result<ClusterView> {
    let clock = client.clock();
    let end = clock.now() + HEARING;
    loop {
        let view = client.cluster().await.context("no node described the cluster")?;
        if !view.partitions.is_empty() || (view.is_known() && clock.now() >= end) {
            return Ok(view);
        }
        if clock.now() >= end {
            bail!(
                "the node that was reached does not know the cluster yet: it can't reach a \
                 coordinator. Start the other nodes; a majority of the voters has to be up"
            );
        }
        clock.sleep(LOOK_EVERY).await;
    }
}

/// Looks up the names of logs, which only a client of all logs needs. If no node answers, logs are shown by id.
pub async fn names(client: &Client, logs: &[LogId]) -> LogNames {
    let known = match logs.iter().any(|log| *log != LogId::DEFAULT) {
        true => client.logs().await.unwrap_or_default(),
        false => Vec::new(),
    };
    known.into_iter().map(|(id, log)| (id, log.name)).collect()
}

/// Returns each live node's view of the cluster metadata and its replicas, or the error from asking it.
///
/// # Errors
/// When no node can be reached.
pub async fn inspect_all(
    client: &Client,
    view: &ClusterView,
) -> anyhow::Result<BTreeMap<NodeId, Result<NodeInspection, ClientError>>> {
    let ask = |client: Client, node| async move { client.inspect(Some(node)).await };
    ask_all(client, view, ask).await
}

/// How far each registered consumer is, by partition and name, as the partition's server says.
///
/// # Errors
/// When no node can be reached.
pub async fn consumer_lags(
    client: &Client,
    view: &ClusterView,
) -> anyhow::Result<BTreeMap<(PartitionId, String), ConsumerLag>> {
    let ask = |client: Client, node| async move { client.consumers(Some(node)).await };
    let answers = ask_all(client, view, ask).await?;
    let owners: BTreeMap<_, _> =
        view.partitions.iter().map(|view| (view.partition, view.owner)).collect();
    let told = answers.into_iter().flat_map(|(node, answer)| {
        let told = answer.unwrap_or_default().into_iter();
        told.filter(|consumer| owners.get(&consumer.partition) == Some(&Some(node)))
            .map(|consumer| ((consumer.partition, consumer.name), consumer.lag))
            .collect::<Vec<_>>()
    });
    Ok(told.collect())
}

/// Queries all live nodes concurrently. After the first answer, the other nodes get the same time again plus a grace
/// period, so a hung node does not block the call. Nodes that are no longer live are not awaited.
///
/// # Errors
/// When no node can be reached.
pub async fn ask_all<T, F>(
    client: &Client,
    view: &ClusterView,
    ask: impl Fn(Client, NodeId) -> F,
) -> anyhow::Result<BTreeMap<NodeId, Result<T, ClientError>>>
where
    T: Send + 'static,
    F: Future<Output = Result<T, ClientError>> + Send + 'static,
{
    let clock = client.clock();
    let mut answers = BTreeMap::new();
    let mut asked = FuturesUnordered::new();
    let live: Vec<_> = view.nodes.iter().filter(|node| node.live).map(|node| node.node).collect();
    for node in &live {
        let node = *node;
        let answer = ask(client.clone(), node);
        asked.push(async move { (node, answer.await) });
    }
    let start = clock.now();
    let mut end = None;
    loop {
        let given_up = async {
            match end {
                Some(end) => until_gone(client, |node| !answers.contains_key(&node), end).await,
                None => std::future::pending().await,
            }
        };
        let (node, answer) = match select(asked.next(), pin!(given_up)).await {
            Either::Left((Some(answered), _)) => answered,
            _ => break,
        };
        end =
            end.or_else(|| answer.is_ok().then(|| clock.now() + clock.now().since(start) + GRACE));
        answers.insert(node, answer);
    }
    for node in live {
        let silence = || {
            let reason = format!(
                "it has been silent for {:.1?}, and others have answered",
                clock.now().since(start)
            );
            Err(ClientError::TimedOut(reason))
        };
        if let Err(error) = answers.entry(node).or_insert_with(silence) {
            tracing::warn!("node {} did not answer: {error}", node.0);
        }
    }
    Ok(answers)
}

/// Waits until `end`, or until none of the selected nodes is live.
async fn until_gone(client: &Client, nodes: impl Fn(NodeId) -> bool, end: Time) {
    let clock = client.clock();
    while clock.now() < end {
        clock.sleep(end.since(clock.now()).min(LOOK_EVERY)).await;
        let Some(Ok(view)) = clock.timeout(end.since(clock.now()), client.cluster()).await else {
            continue;
        };
        if !view.nodes.iter().any(|node| node.live && nodes(node.node)) {
            return;
        }
    }
}

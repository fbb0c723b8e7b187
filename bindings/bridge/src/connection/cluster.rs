//! Exposes the in-process test cluster and its fault injection to tests in Python and Java.

use std::sync::Arc;

use metrics::NoopRecorder;
use tracing::Dispatch;
use waltz_client::operator::NodeId;
use waltz_client::testing::{TestCluster, TestClusterConfig};

use crate::connection::Connection;
use crate::engine::Engine;
use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Target};

pub(crate) struct Cluster {
    pub(crate) cluster: TestCluster,
    nodes: Vec<NodeId>,
    engine: Engine,
}

impl Cluster {
    /// Starts a cluster. The arguments are the numbers of partitions and nodes. Every node replicates every partition.
    pub(crate) fn start(mut arguments: Arguments) -> Result<Call, Fault> {
        let partitions = arguments.number("partitions")?;
        let nodes = arguments.number("nodes")?;
        let config = TestClusterConfig { nodes, replicas: nodes, partitions, ..Default::default() };
        let engine = Engine::start("waltz-cluster", Dispatch::none(), NoopRecorder)?;
        let entered = engine.handle().enter();
        let cluster = TestCluster::start_with(config).map_err(Fault::invalid)?;
        drop(entered);
        let nodes = (1..=nodes).map(NodeId).collect();
        Ok(Call::answer(Arc::new(Self { cluster, nodes, engine })))
    }
}

impl Target for Cluster {
    fn call(self: Arc<Self>, name: &str, mut arguments: Arguments) -> Result<Call, Fault> {
        let cluster = &self.cluster;
        let _entered = self.engine.handle().enter();
        match name {
            "open" => return Connection::open(arguments, Some(self.clone())),
            "close" => return Ok(self.engine.stop_after(async {})),
            "restart" => {
                let kept = self.clone();
                return Ok(self.engine.spawn(async move {
                    kept.cluster.restart().await;
                    Ok(())
                }));
            }
            "advance_clock" => {
                let kept = self.clone();
                let by = arguments.duration("a duration")?;
                return Ok(self.engine.spawn(async move {
                    kept.cluster.advance_clock(by).await;
                    Ok(())
                }));
            }
            "stop_nodes" => {
                let kept = self.clone();
                return Ok(self.engine.spawn(async move {
                    for node in &kept.nodes {
                        kept.cluster.stop_node(*node).await;
                    }
                    Ok(())
                }));
            }
            "start_nodes" => self.nodes.iter().for_each(|node| cluster.start_node(*node)),
            "lose_appends" => cluster.lose_appends(arguments.number("a count")?),
            "fail_locks" => cluster.fail_locks(arguments.number("a count")?),
            "suspend_feeds" => cluster.suspend_feeds(),
            "resume_feeds" => cluster.resume_feeds(),
            "drop_connections" => cluster.drop_connections(),
            _ => return Err(Fault::unknown(name)),
        }
        Ok(Call::answer(()))
    }
}

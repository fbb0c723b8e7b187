//! Runs the scenarios against a real ZooKeeper.

use std::time::Duration;

use tokio::time::timeout;
use waltz_coordinators::conformance::Subject;
use waltz_coordinators::{CoordinatorAddress, Engine, Port};
use waltz_core::cluster::{Log, LogSettings, Logs, MetadataEntry, Name};
use waltz_core::id::{LogId, PartitionId};
use waltz_databases::{CoordinatorKind, CoordinatorServer};
use waltz_runtime::CoordinatorPort;
use waltz_runtime_tokio::TokioTimer;
use waltz_test_proxy::Proxy;
use zookeeper_client::Client;

use crate::node::Node;

struct ZooKeeper(Proxy);

impl Subject for ZooKeeper {
    type Timer = TokioTimer;

    fn open(&mut self) -> Box<dyn CoordinatorPort> {
        let address = CoordinatorAddress::new(Engine::ZooKeeper, [self.0.address()]);
        Box::new(Port::connect(&address.expect("a proxy is a member"), "conformance"))
    }

    fn timer(&self) -> TokioTimer {
        TokioTimer::new()
    }

    async fn cut(&mut self, is_cut: bool) {
        self.0.cut(is_cut);
    }
}

#[tokio::test]
async fn zookeeper_conforms() {
    waltz_databases::needs!(waltz_databases::CoordinatorKind::ZooKeeper.programs());
    let server = CoordinatorServer::start(CoordinatorKind::ZooKeeper).expect("a server");
    let proxy = Proxy::start(format!("127.0.0.1:{}", server.port()));
    super::pass(&mut ZooKeeper(proxy)).await;
}

#[tokio::test]
async fn deleted_logs_leave_no_znodes() {
    waltz_databases::needs!(waltz_databases::CoordinatorKind::ZooKeeper.programs());
    let server = CoordinatorServer::start(CoordinatorKind::ZooKeeper).expect("a server");
    let address = server.address().parse().expect("it has an address");
    let inspector = Client::connect(&format!("127.0.0.1:{}", server.port())).await.unwrap();
    let until_left = async |expected: &[&str]| loop {
        let (mut names, change) =
            inspector.list_and_watch_children("/waltz/faults/keys").await.unwrap();
        names.sort();
        if names == expected {
            return;
        }
        let changed = timeout(Duration::from_secs(30), change.changed()).await;
        assert!(changed.is_ok(), "{names:?} are left");
    };
    let come_and_go = async |node: &mut Node, log, partition| {
        let key = Name::Epoch(PartitionId::of(log, partition)).key();
        let revision = node.set(&key, None, None).await.expect("there is none");
        node.write(&key, Some(revision), None, None).await.expect("it is there");
    };
    let mut logs = Logs::default();
    let name = "drafts".to_owned();
    let log = Log { name, partitions: 2, replicas: 1, settings: LogSettings::default() };
    let drafts = logs.create(log).expect("there is room");
    logs.delete("drafts", drafts).expect("it is there");

    let mut node = Node::open(&address).await;
    // This znode stays, because the deletion of its log is not recorded yet.
    come_and_go(&mut node, drafts, 0).await;
    node.write(&Name::Logs.key(), None, Some(MetadataEntry::Logs(logs).value()), None)
        .await
        .unwrap();
    come_and_go(&mut node, LogId::DEFAULT, 0).await;
    come_and_go(&mut node, drafts, 1).await;
    until_left(&["epochs%2F0", "epochs%2F16384", "logs"]).await;
    let mut started = Node::open(&address).await;
    assert!(started.watch("").await);
    until_left(&["epochs%2F0", "logs"]).await;
}

//! Tests an etcd that reports that it has no space left.

use std::time::Duration;

use http::uri::PathAndQuery;
use prost::Message;
use tokio::time::sleep;
use tonic::Request;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic_prost::ProstCodec;
use waltz_core::coordinator::LeaseId;
use waltz_databases::{CoordinatorKind, CoordinatorServer};

use crate::node::Node;

const LEASE: LeaseId = LeaseId(0xfeed_0000_0000_0001);
const TTL: Duration = Duration::from_secs(3);

#[derive(Clone, PartialEq, Message)]
struct AlarmRequest {
    #[prost(int32, tag = "1")]
    action: i32,
    #[prost(uint64, tag = "2")]
    member: u64,
    #[prost(int32, tag = "3")]
    alarm: i32,
}

#[derive(Clone, PartialEq, Message)]
struct AlarmResponse {}

const RAISE: i32 = 1;
const LIFT: i32 = 2;
const NO_SPACE: i32 = 1;

async fn alarm(server: &CoordinatorServer, action: i32) {
    let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{}", server.port()));
    let channel = endpoint.expect("it is one").connect().await.expect("it runs");
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.expect("it is connected");
    let request = Request::new(AlarmRequest { action, member: 1, alarm: NO_SPACE });
    let path = PathAndQuery::from_static("/etcdserverpb.Maintenance/Alarm");
    let codec = ProstCodec::<_, AlarmResponse>::default();
    grpc.unary(request, path, codec).await.expect("it takes alarms");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_etcd_ends_no_session() {
    waltz_databases::needs!(waltz_databases::CoordinatorKind::Etcd.programs());
    let server = CoordinatorServer::start(CoordinatorKind::Etcd).expect("a server");
    let mut node = Node::open(&server.address().parse().expect("it has an address")).await;
    node.keep_alive(LEASE, TTL).await;
    alarm(&server, RAISE).await;
    let freed = async {
        sleep(Duration::from_millis(100)).await;
        alarm(&server, LIFT).await;
    };
    // A session that begins anew does not answer what was asked of the one before.
    let (set, ()) = tokio::join!(node.set("key", None, Some(LEASE)), freed);
    set.expect("there is none, and the lease lives");
}

//! Runs a Kafka listener for each node, and carries the consumers' requests to it.
//!
//! Nodes disagree about a group's coordinator only for moments, which few seeds would hit. So each listener has a
//! rival with the same broker id, which reads another node's cache. Both believe that they coordinate the group.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use madsim::time::timeout;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, oneshot};
use waltz_client::operator::NodeId;
use waltz_client::{Client, ClientConfig, NoDatabase, Partitions};
use waltz_kafka::group::GroupHandle;
use waltz_kafka::{Broker, BrokerConfig, Caller, ErrorCode};
use waltz_runtime_sim::SimRuntime;

use crate::cluster::address;
use crate::workloads::{Stage, service_host};

/// Short, so that many writes end in doubt.
const CLUSTER_TIMEOUT: Duration = Duration::from_millis(700);
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// So little that a few dozen readers use it up.
const READ_MEMORY: u64 = 512 << 10;
const FEEDS: usize = 32;
pub(super) const CONNECTIONS: usize = 90;
/// The bytes that a connection buffers in each direction.
const SOCKET_BYTES: usize = 4 << 10;

type Job = Box<dyn for<'a> FnOnce(&'a Broker, &'a Caller) -> BoxFuture<'a, ()> + Send>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ListenerId {
    pub(super) node: NodeId,
    pub(super) is_rival: bool,
}

#[derive(Clone)]
pub(super) struct Listeners {
    stage: Stage,
    inboxes: Arc<Mutex<BTreeMap<ListenerId, mpsc::UnboundedSender<Job>>>>,
}

impl Listeners {
    pub(super) fn new(stage: &Stage) -> Self {
        let listeners = Self { stage: stage.clone(), inboxes: Arc::default() };
        (0..stage.plan.services).for_each(|index| listeners.start(index));
        listeners
    }

    /// Starts a listener and its rival, and kills those that ran on their host.
    pub(super) fn start(&self, index: u32) {
        drop(self.stage.world.start(&service_host(index), |host| {
            join_all([false, true].map(|is_rival| self.serve(index, is_rival, host.runtime())))
        }));
    }

    fn serve(&self, index: u32, is_rival: bool, runtime: SimRuntime) -> BoxFuture<'static, ()> {
        let node = NodeId(index + 1);
        let (inbox, mut jobs) = mpsc::unbounded_channel::<Job>();
        self.inboxes.lock().expect("nothing panics").insert(ListenerId { node, is_rival }, inbox);
        let bootstrap = vec![address((index + u32::from(is_rival)) % self.stage.plan.services)];
        let mut client = ClientConfig { bootstrap, ..self.stage.client_config() };
        let token = client.token.take().map(|_| super::readers::ADMIN.into());
        let client = client.partitions(Partitions::none()).request_timeout(CLUSTER_TIMEOUT);
        let advertised = service_host(index);
        let config = BrokerConfig {
            node,
            advertised,
            client,
            key_label: String::new(),
            read_memory: READ_MEMORY,
            feeds: FEEDS,
        };
        Box::pin(async move {
            let broker = Broker::new(config, runtime.clone(), move |config| {
                Client::connect_on(runtime.clone(), config, NoDatabase::newest())
            });
            let broker = Arc::new(broker.with_connection_limit(CONNECTIONS));
            let caller = broker.caller(token).await.expect("nobody gives up");
            while let Some(job) = jobs.recv().await {
                let broker = broker.clone();
                let caller = caller.clone();
                drop(madsim::task::spawn(async move { job(&broker, &caller).await }));
            }
        })
    }

    /// Opens a connection to a listener, on which it takes Kafka's requests. It is closed if the listener is killed.
    pub(super) fn connect(&self, listener: ListenerId) -> DuplexStream {
        let (near, far) = tokio::io::duplex(SOCKET_BYTES);
        let job: Job =
            Box::new(|broker, _| Box::pin(broker.serve(far, Ipv4Addr::LOCALHOST.into())));
        drop(self.inboxes.lock().expect("nothing panics")[&listener].send(job));
        near
    }

    /// Runs a request on a listener. Returns `None` if the listener was killed or did not answer.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        listener: ListenerId,
        request: impl for<'a> FnOnce(GroupHandle<'a>) -> BoxFuture<'a, Result<T, ErrorCode>>
        + Send
        + 'static,
    ) -> Option<Result<T, ErrorCode>> {
        let (done, answer) = oneshot::channel();
        let job: Job = Box::new(|broker, caller| {
            let group = broker.groups.get(caller, "reports");
            Box::pin(async move { drop(done.send(request(group).await)) })
        });
        self.inboxes.lock().expect("nothing panics")[&listener].send(job).ok()?;
        timeout(REQUEST_TIMEOUT, answer).await.ok()?.ok()
    }
}

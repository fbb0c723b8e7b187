//! Runs the coordinator conformance suite against the embedded metadata quorum, over the node-to-node protocol.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use waltz_admin::node::cluster_key;
use waltz_bench::cluster::LocalCluster;
use waltz_coordinators::conformance::{self, Subject};
use waltz_core::id::NodeId;
use waltz_core::io::CoordinatorEvent;
use waltz_core::limits::Limits;
use waltz_core::wire::{FromCoordinator, Hello, Message, ToCoordinator, Version, Who, split_frame};
use waltz_runtime::CoordinatorPort;
use waltz_runtime_tokio::TokioTimer;

use crate::load;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster, and whether its coordinator can be reached.
struct MetadataQuorum {
    addresses: Vec<String>,
    is_cut: watch::Sender<bool>,
    opened: AtomicU32,
}

impl Subject for MetadataQuorum {
    type Timer = TokioTimer;

    fn open(&mut self) -> Box<dyn CoordinatorPort> {
        let (asks, asked) = mpsc::unbounded_channel();
        let (said, events) = mpsc::unbounded_channel();
        let waiting = Arc::new(AtomicUsize::new(0));
        let asker = Asker {
            node: NodeId(100 + self.opened.fetch_add(1, Ordering::Relaxed)),
            addresses: self.addresses.iter().cloned().collect(),
            is_cut: self.is_cut.subscribe(),
            asked,
            waiting: waiting.clone(),
            said,
        };
        tokio::spawn(asker.run());
        Box::new(Port { asks, events, waiting })
    }

    fn timer(&self) -> TokioTimer {
        TokioTimer::new()
    }

    async fn cut(&mut self, is_cut: bool) {
        self.is_cut.send_replace(is_cut);
    }
}

#[derive(Debug)]
struct Port {
    asks: mpsc::UnboundedSender<ToCoordinator>,
    events: mpsc::UnboundedReceiver<CoordinatorEvent>,
    /// How much was asked and not sent.
    waiting: Arc<AtomicUsize>,
}

impl CoordinatorPort for Port {
    fn ask(&mut self, request: ToCoordinator) {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.asks.send(request).unwrap();
    }

    fn poll(&mut self, cx: &mut Context<'_>, events: &mut Vec<CoordinatorEvent>) -> Poll<()> {
        self.events.poll_recv(cx).map(|event| events.push(event.expect("it asks for ever")))
    }

    fn poll_finished(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.waiting.load(Ordering::Relaxed) == 0 {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// What a node does that asks another one: it finds out which coordinates, and asks that.
struct Asker {
    node: NodeId,
    /// Where to ask next.
    addresses: VecDeque<String>,
    is_cut: watch::Receiver<bool>,
    asked: mpsc::UnboundedReceiver<ToCoordinator>,
    waiting: Arc<AtomicUsize>,
    said: mpsc::UnboundedSender<CoordinatorEvent>,
}

impl Asker {
    async fn run(mut self) {
        loop {
            becomes(&mut self.is_cut, false).await;
            let address = self.addresses.pop_front().unwrap();
            self.addresses.push_back(address.clone());
            match Link::open(&address, self.node).await {
                Ok(Some(link)) => {
                    while self.asked.try_recv().is_ok() {
                        self.waiting.fetch_sub(1, Ordering::Relaxed);
                    }
                    let reason = self.converse(link).await;
                    if self.said.send(CoordinatorEvent::Lost { reason }).is_err() {
                        return;
                    }
                }
                Ok(None) | Err(_) => sleep(Duration::from_millis(50)).await,
            }
        }
    }

    /// Until the connection ends; why.
    async fn converse(&mut self, mut link: Link) -> String {
        let said = self.said.clone();
        let say = |event| said.send(event).map_err(|_| "nobody listens".to_owned());
        if let Err(reason) = say(CoordinatorEvent::Connected) {
            return reason;
        }
        loop {
            tokio::select! {
                () = becomes(&mut self.is_cut, true) => return "it is cut".to_owned(),
                request = self.asked.recv() => {
                    let Some(request) = request else { return "nobody asks".to_owned() };
                    if let Err(error) = link.send(&Message::ToCoordinator(request)).await {
                        return error.to_string();
                    }
                    self.waiting.fetch_sub(1, Ordering::Relaxed);
                }
                answer = link.answer() => match answer {
                    Ok(answer) => {
                        if let Err(reason) = say(CoordinatorEvent::Message(answer)) {
                            return reason;
                        }
                    }
                    Err(error) => return error.to_string(),
                },
            }
        }
    }
}

/// Waits until a value is this one; for ever, if nobody changes it any more.
async fn becomes(value: &mut watch::Receiver<bool>, wanted: bool) {
    if value.wait_for(|value| *value == wanted).await.is_err() {
        std::future::pending().await
    }
}

/// A connection to a node, as another node has one.
struct Link {
    stream: TcpStream,
    buffer: BytesMut,
}

impl Link {
    /// None if the node does not coordinate.
    async fn open(address: &str, node: NodeId) -> std::io::Result<Option<Self>> {
        let mut link = Self { stream: TcpStream::connect(address).await?, buffer: BytesMut::new() };
        let who = Who::Node(node);
        let cluster = Some(cluster_key("waltz"));
        let hello = Hello { oldest: Version::NEWEST, newest: Version::NEWEST, cluster, who };
        link.send(&Message::Hello(hello)).await?;
        link.send(&Message::ToCoordinator(ToCoordinator::Get { request: 0, key: "x".into() }))
            .await?;
        let answer = link.answer().await?;
        Ok(matches!(answer, FromCoordinator::Value { .. }).then_some(link))
    }

    async fn send(&mut self, message: &Message) -> std::io::Result<()> {
        let mut bytes = BytesMut::new();
        message.framed(Bytes::new()).expect("it is short").encode(&mut bytes);
        self.stream.write_all(&bytes).await
    }

    /// What the coordinator says next.
    async fn answer(&mut self) -> std::io::Result<FromCoordinator> {
        loop {
            while let Some(frame) = split_frame(&mut self.buffer, &Limits::WIDEST).unwrap() {
                match frame.open().unwrap().0 {
                    Message::FromCoordinator(answer) => return Ok(answer),
                    Message::Ping => self.send(&Message::Pong).await?,
                    _ => {}
                }
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

async fn pass(cluster: &LocalCluster) {
    let (is_cut, _) = watch::channel(false);
    let addresses = cluster.addresses();
    let mut quorum = MetadataQuorum { addresses, is_cut, opened: AtomicU32::new(0) };
    conformance::run(&mut quorum, |_| {}).await;
}

async fn start(directory: &std::path::Path) -> LocalCluster {
    let cluster = load::start(directory, 3, 1).await;
    load::until_said(directory, 1, "the metadata voters are now nodes 1, 2 and 3").await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_conform() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = start(directory.path()).await;
    pass(&cluster).await;
    cluster.stop(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_conform_that_have_lost_the_third() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = start(directory.path()).await;
    cluster.kill(0).await.unwrap();
    pass(&cluster).await;
    cluster.stop(TIMEOUT).await.unwrap();
}

//! Schedules a node's requests within one session with etcd or ZooKeeper, and returns the responses.
//!
//! Requests for one key run in order, and requests for different keys run concurrently. Starting a watch and revoking a
//! lease are barriers: they wait for all earlier requests, and all later requests wait for them. Later requests also
//! wait for the first request of a lease, because they may attach keys to that lease.

use std::collections::HashSet;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::oneshot;
use waltz_core::coordinator::{Key, LeaseId, check_request};
use waltz_core::wire::{FromCoordinator, ToCoordinator};

use crate::node_end::{Abandoned, Asked, Ended, NodeEnd};

/// How many requests are in flight at once.
const UNDER_WAY: usize = 64;

/// A call to an engine. It fails in bounded time, and the session with it.
pub(crate) type Call<T> = BoxFuture<'static, Result<T, String>>;

/// An engine's side of a session: how requests are made, and what comes of them.
pub(crate) trait Service: Send {
    /// What a call came to.
    type Outcome: Send + 'static;

    /// What comes without being asked for.
    type Notification: Send;

    /// The first call of a request.
    fn begin(&mut self, request: ToCoordinator) -> Call<Self::Outcome>;

    /// Takes what a call came to. Its request ends with what is told, unless there is another call.
    ///
    /// # Errors
    /// When the session has to end.
    fn go_on(
        &mut self,
        outcome: Self::Outcome,
        told: &mut Vec<FromCoordinator>,
    ) -> Result<Option<Call<Self::Outcome>>, String>;

    /// Waits for a notification. Cancel-safe.
    fn news(&mut self) -> impl Future<Output = Result<Self::Notification, String>> + Send;

    /// Handles a notification.
    ///
    /// # Errors
    /// When the session has to end.
    fn hear(
        &mut self,
        news: Self::Notification,
        told: &mut Vec<FromCoordinator>,
    ) -> Result<(), String>;
}

/// Serves a node by an engine until one of them fails.
pub(crate) async fn serve(engine: impl Service, node: &mut NodeEnd) -> Ended {
    let session = Session {
        engine,
        under_way: FuturesUnordered::new(),
        busy: HashSet::new(),
        leases: HashSet::new(),
        told: Vec::new(),
    };
    session.serve(node).await
}

/// A call in flight, with the key that is asked about.
type InFlight<T> = BoxFuture<'static, (Option<Key>, Result<T, String>)>;

struct Session<E: Service> {
    engine: E,
    under_way: FuturesUnordered<InFlight<E::Outcome>>,
    /// Keys with a request in flight: another one has to wait.
    busy: HashSet<Key>,
    /// Leases that were alive.
    leases: HashSet<LeaseId>,
    /// What is told next; empty between turns.
    told: Vec<FromCoordinator>,
}

impl<E: Service> Session<E> {
    async fn serve(mut self, node: &mut NodeEnd) -> Ended {
        loop {
            let turn = tokio::select! {
                biased;
                Some((key, outcome)) = self.under_way.next(), if !self.under_way.is_empty() => {
                    self.go_on(node, key, outcome).await
                }
                news = self.engine.news() => self.hear(node, news).await,
                asked = node.next(), if self.under_way.len() < UNDER_WAY => match asked {
                    Ok(Asked::Request(request)) => self.begin(node, request).await,
                    Ok(Asked::Finish(done)) => self.finish(node, done).await,
                    Err(Abandoned) => Err(Ended::Abandoned),
                },
            };
            if let Err(ended) = turn {
                return ended;
            }
        }
    }

    async fn begin(&mut self, node: &NodeEnd, request: ToCoordinator) -> Result<(), Ended> {
        if let Err(reason) = check_request(&request) {
            let request = match request {
                ToCoordinator::CompareAndSet { request, .. } => Some(request),
                _ => None,
            };
            return Ok(node.answer(FromCoordinator::Refused { request, reason }).await?);
        }
        let (key, alone) = match &request {
            ToCoordinator::CompareAndSet { key, .. } | ToCoordinator::Get { key, .. } => {
                let key = key.clone();
                self.reserve(node, &key).await?;
                (Some(key), false)
            }
            ToCoordinator::KeepAlive { lease, .. } => (None, self.leases.insert(*lease)),
            ToCoordinator::Release { lease } => {
                self.settle(node).await?;
                self.leases.remove(lease);
                (None, true)
            }
            ToCoordinator::Watch { .. } => {
                self.settle(node).await?;
                (None, true)
            }
        };
        let call = self.engine.begin(request);
        self.push(key, call);
        if alone { self.settle(node).await } else { Ok(()) }
    }

    fn push(&mut self, key: Option<Key>, call: Call<E::Outcome>) {
        self.under_way.push(async move { (key, call.await) }.boxed());
    }

    /// Waits until nothing that was asked about a key is in flight.
    async fn reserve(&mut self, node: &NodeEnd, key: &Key) -> Result<(), Ended> {
        while self.busy.contains(key) {
            let Some((key, outcome)) = self.under_way.next().await else { break };
            self.go_on(node, key, outcome).await?;
        }
        self.busy.insert(key.clone());
        Ok(())
    }

    /// Waits until nothing is in flight.
    async fn settle(&mut self, node: &NodeEnd) -> Result<(), Ended> {
        while let Some((key, outcome)) = self.under_way.next().await {
            self.go_on(node, key, outcome).await?;
        }
        Ok(())
    }

    async fn finish(&mut self, node: &NodeEnd, done: oneshot::Sender<()>) -> Result<(), Ended> {
        self.settle(node).await?;
        // Whoever asked may be gone.
        let _ = done.send(());
        Ok(())
    }

    async fn go_on(
        &mut self,
        node: &NodeEnd,
        key: Option<Key>,
        outcome: Result<E::Outcome, String>,
    ) -> Result<(), Ended> {
        let outcome = outcome.map_err(Ended::Failed)?;
        match self.engine.go_on(outcome, &mut self.told).map_err(Ended::Failed)? {
            Some(call) => self.push(key, call),
            None => {
                if let Some(key) = key {
                    self.busy.remove(&key);
                }
            }
        }
        self.tell(node).await
    }

    async fn hear(
        &mut self,
        node: &NodeEnd,
        news: Result<E::Notification, String>,
    ) -> Result<(), Ended> {
        let news = news.map_err(Ended::Failed)?;
        self.engine.hear(news, &mut self.told).map_err(Ended::Failed)?;
        self.tell(node).await
    }

    async fn tell(&mut self, node: &NodeEnd) -> Result<(), Ended> {
        for told in self.told.drain(..) {
            node.answer(told).await?;
        }
        Ok(())
    }
}

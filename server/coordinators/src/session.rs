//! Schedules a node's requests within one session with etcd or ZooKeeper, and returns the responses.
//!
//! Requests for one key run in order, and requests for different keys run concurrently. Starting a watch and revoking a
//! lease are barriers: they wait for all earlier requests, and all later requests wait for them. Later requests also
//! wait for the first request of a lease, because they may attach keys to that lease.
//!
//! The renewal of a lease overtakes queued requests, so that a backlog does not let the lease expire.

use std::collections::{HashSet, VecDeque};

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::oneshot;
use waltz_core::coordinator::{Key, LeaseId, check_request};
use waltz_core::wire::{FromCoordinator, ToCoordinator};

use crate::node_end::{Asked, Ended, NodeEnd};

/// How many requests are in flight at once.
const MAX_IN_FLIGHT: usize = 64;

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
    fn next_notification(
        &mut self,
    ) -> impl Future<Output = Result<Self::Notification, String>> + Send;

    /// Handles a notification.
    ///
    /// # Errors
    /// When the session has to end.
    fn hear(
        &mut self,
        notification: Self::Notification,
        told: &mut Vec<FromCoordinator>,
    ) -> Result<(), String>;
}

/// Serves a node by an engine until one of them fails.
pub(crate) async fn serve(engine: impl Service, node: &mut NodeEnd) -> Ended {
    let session = Session {
        engine,
        in_flight: FuturesUnordered::new(),
        backlog: VecDeque::new(),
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
    in_flight: FuturesUnordered<InFlight<E::Outcome>>,
    /// Requests that wait until fewer are in flight.
    backlog: VecDeque<Asked>,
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
            if let Err(ended) = self.turn(node).await {
                return ended;
            }
        }
    }

    async fn turn(&mut self, node: &mut NodeEnd) -> Result<(), Ended> {
        tokio::select! {
            biased;
            asked = node.next() => match asked? {
                Asked::Request(request) if self.is_renewal(&request) => self.begin(node, request).await?,
                asked => self.backlog.push_back(asked),
            },
            Some((key, outcome)) = self.in_flight.next(), if !self.in_flight.is_empty() => {
                self.go_on(node, key, outcome).await?;
            }
            notification = self.engine.next_notification() => self.hear(node, notification).await?,
        }
        while self.in_flight.len() < MAX_IN_FLIGHT {
            match self.backlog.pop_front() {
                Some(Asked::Request(request)) => self.begin(node, request).await?,
                Some(Asked::Finish(done)) => self.finish(node, done).await?,
                None => break,
            }
        }
        Ok(())
    }

    /// Whether a request only extends a lease that exists and is not about to be revoked.
    fn is_renewal(&self, request: &ToCoordinator) -> bool {
        let is_release =
            |asked: &Asked| matches!(asked, Asked::Request(ToCoordinator::Release { .. }));
        matches!(request, ToCoordinator::KeepAlive { lease, .. } if self.leases.contains(lease))
            && !self.backlog.iter().any(is_release)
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
        self.in_flight.push(async move { (key, call.await) }.boxed());
    }

    /// Waits until nothing that was asked about a key is in flight.
    async fn reserve(&mut self, node: &NodeEnd, key: &Key) -> Result<(), Ended> {
        while self.busy.contains(key) {
            let Some((key, outcome)) = self.in_flight.next().await else { break };
            self.go_on(node, key, outcome).await?;
        }
        self.busy.insert(key.clone());
        Ok(())
    }

    /// Waits until nothing is in flight.
    async fn settle(&mut self, node: &NodeEnd) -> Result<(), Ended> {
        while let Some((key, outcome)) = self.in_flight.next().await {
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
        notification: Result<E::Notification, String>,
    ) -> Result<(), Ended> {
        let notification = notification.map_err(Ended::Failed)?;
        self.engine.hear(notification, &mut self.told).map_err(Ended::Failed)?;
        self.tell(node).await
    }

    async fn tell(&mut self, node: &NodeEnd) -> Result<(), Ended> {
        for told in self.told.drain(..) {
            node.answer(told).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::time::Duration;

    use tokio::sync::mpsc;

    use super::*;

    /// An engine that answers only requests about leases, and counts them.
    struct Overloaded<'a>(&'a mut usize);

    impl Service for Overloaded<'_> {
        type Outcome = ();
        type Notification = ();

        fn begin(&mut self, request: ToCoordinator) -> Call<()> {
            let ToCoordinator::KeepAlive { .. } = request else { return pending().boxed() };
            *self.0 += 1;
            ready(Ok(())).boxed()
        }

        fn go_on(
            &mut self,
            (): (),
            _: &mut Vec<FromCoordinator>,
        ) -> Result<Option<Call<()>>, String> {
            Ok(None)
        }

        async fn next_notification(&mut self) -> Result<(), String> {
            pending().await
        }

        fn hear(&mut self, (): (), _: &mut Vec<FromCoordinator>) -> Result<(), String> {
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_overtakes_a_backlog_but_not_a_release() {
        let (requests, asked) = mpsc::unbounded_channel();
        let (events, _received) = mpsc::channel(1);
        let ask = |request| requests.send(Asked::Request(request)).unwrap();
        let lease = LeaseId(1);
        let renew = || ask(ToCoordinator::KeepAlive { lease, ttl_ms: 3_000 });
        renew();
        for request in 0..2 * MAX_IN_FLIGHT as u64 {
            ask(ToCoordinator::Get { request, key: format!("key/{request}").as_str().into() });
        }
        renew();
        ask(ToCoordinator::Release { lease });
        renew();

        let mut renewals = 0;
        let mut node = NodeEnd::new(asked, events);
        let session = serve(Overloaded(&mut renewals), &mut node);
        tokio::time::timeout(Duration::from_secs(1), session).await.unwrap_err();
        assert_eq!(renewals, 2);
    }
}

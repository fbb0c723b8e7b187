//! The task that keeps one lease alive, as a ZooKeeper session with an ephemeral znode.
//!
//! The ZooKeeper client sends heartbeats for as long as the process runs. So this task revokes a lease that the node
//! stops renewing, and a hung node loses its lease. While the node has no coordinator session and can't renew, only
//! ZooKeeper expires the lease.
//!
//! The ZooKeeper session outlives connections. Its client reconnects at once, and if that does not succeed soon, a new
//! client takes the session over. With the client's own backoff, an outage of half the TTL would expire the lease.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use waltz_core::coordinator::LeaseId;
use zookeeper_client::{Client, SessionState};

use super::calls::TIMEOUT;
use super::lease_session::{Attached, Lapse, LeaseSession, OVER, Site};
use super::place::LeaseName;

/// How long a client has to reconnect before another takes over.
const RECONNECT: Duration = Duration::from_millis(300);

/// How long it is to the next attempt after a failure.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// What a keeper is asked for.
#[derive(Debug)]
pub(super) enum KeeperRequest {
    /// To keep the lease for this long from now on.
    Prolong(Duration),
    /// To keep it until further notice: nobody can ask.
    Pause,
    /// To keep it as long as it was asked for last, from now on: it can be asked again.
    Resume,
    /// To give up a znode that is gone.
    Bury(LeaseName),
}

/// Whether a lease is held.
#[derive(Debug, Clone)]
pub(super) enum Held {
    /// It is not, or not for the moment: why.
    Not(String),
    Attached(Attached),
}

/// Keeps a lease, life after life, until nobody asks any more. It runs out by itself then.
pub(super) async fn keep(
    site: Arc<Site>,
    lease: LeaseId,
    mut requests: mpsc::UnboundedReceiver<KeeperRequest>,
    held: watch::Sender<Held>,
) {
    while let Some(request) = requests.recv().await {
        if let KeeperRequest::Prolong(ttl) = request
            && live(&site, lease, ttl, &mut requests, &held).await == Life::Abandoned
        {
            return;
        }
    }
}

/// How a lease's life went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Life {
    Over,
    /// Nobody asks any more.
    Abandoned,
}

async fn live(
    site: &Site,
    lease: LeaseId,
    ttl: Duration,
    requests: &mut mpsc::UnboundedReceiver<KeeperRequest>,
    held: &watch::Sender<Held>,
) -> Life {
    let mut ends = Some(Instant::now() + ttl);
    let mut ttl = ttl;
    let session = hold(LeaseSession::new(site, lease, ttl), held);
    tokio::pin!(session);
    loop {
        tokio::select! {
            reason = &mut session => {
                held.send_replace(Held::Not(reason));
                return Life::Over;
            }
            request = requests.recv() => match request {
                None => return Life::Abandoned,
                Some(KeeperRequest::Prolong(longer)) => {
                    ttl = longer;
                    ends = Some(Instant::now() + ttl);
                }
                Some(KeeperRequest::Pause) => ends = None,
                Some(KeeperRequest::Resume) => ends = Some(Instant::now() + ttl),
                Some(KeeperRequest::Bury(name)) => {
                    if attached(held).is_some_and(|attached| attached.name == name) {
                        held.send_replace(Held::Not("another client revoked it".to_owned()));
                        return Life::Over;
                    }
                }
            },
            () = reached(ends) => {
                let last = attached(held);
                held.send_replace(Held::Not("the node did not renew it".to_owned()));
                if let Some(Attached { path, client, .. }) = last {
                    // Where this fails, the session runs out by itself: it is kept no longer.
                    let _ = timeout(TIMEOUT, client.delete(&path, None)).await;
                }
                return Life::Over;
            }
        }
    }
}

async fn reached(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

fn attached(held: &watch::Sender<Held>) -> Option<Attached> {
    match &*held.borrow() {
        Held::Attached(attached) => Some(attached.clone()),
        Held::Not(_) => None,
    }
}

/// Holds a session until it is over; why it is.
async fn hold(session: LeaseSession<'_>, held: &watch::Sender<Held>) -> String {
    let mut session = session;
    loop {
        match session.attach().await {
            Ok(attached) => {
                let client = attached.client.clone();
                held.send_replace(Held::Attached(attached));
                if lost(&client).await.is_terminated() {
                    return OVER.to_owned();
                }
                held.send_replace(Held::Not("the connection is lost".to_owned()));
            }
            Err(Lapse::Over(reason)) => return reason,
            Err(Lapse::Failed(reason)) => {
                held.send_replace(Held::Not(reason));
                sleep(PAUSE).await;
            }
        }
    }
}

/// Waits until a client needs another one in its place.
async fn lost(client: &Client) -> SessionState {
    let mut states = client.state_watcher();
    loop {
        match client.state() {
            SessionState::Disconnected => {
                if timeout(RECONNECT, states.changed()).await.is_err() {
                    return SessionState::Disconnected;
                }
            }
            state if state.is_terminated() => return state,
            _ => drop(states.changed().await),
        }
    }
}

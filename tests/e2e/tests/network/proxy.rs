//! A proxy in front of each node on loopback, for systems without network namespaces: it holds back
//! all traffic while the node is cut off.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use waltz_test_proxy::{Connection, Direction, Proxy, Verdict};

use super::links::{Links, Machine};

/// How soon a healed link is noticed.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// A proxy in front of one machine.
#[derive(Debug)]
pub(crate) struct LinkProxy {
    proxy: Proxy,
    target: watch::Sender<Option<String>>,
}

impl LinkProxy {
    /// Listens in front of `machine`. A proxy can't tell who has dialled it, so it treats every caller as `others`.
    pub(crate) fn start(links: Arc<Links>, machine: Machine, others: Machine) -> Self {
        let (target, known_target) = watch::channel(None::<String>);
        let proxy = Proxy::start_with(move |connection| {
            let target = known_target.borrow().clone();
            forward(connection, target, links.clone(), machine, others)
        });
        Self { proxy, target }
    }

    /// Where others reach the machine.
    pub(crate) fn address(&self) -> String {
        self.proxy.address()
    }

    /// Sets the address on which the machine itself listens. Until then, the proxy closes every connection.
    pub(crate) fn aim(&self, target: &str) {
        self.target.send_replace(Some(target.to_owned()));
    }
}

async fn forward(
    mut connection: Connection,
    target: Option<String>,
    links: Arc<Links>,
    machine: Machine,
    others: Machine,
) -> io::Result<()> {
    let Some(target) = target else { return Ok(()) };
    let forwarding = connection.forward_with(target, |direction, _| match direction {
        Direction::ToServer => travel(&links, others, machine),
        Direction::ToClient => travel(&links, machine, others),
    });
    forwarding.await
}

/// Waits while the link is cut, and then for its delay.
async fn travel(links: &Links, from: Machine, to: Machine) -> Verdict {
    while links.between(from, to).is_cut {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    tokio::time::sleep(links.between(from, to).delay).await;
    Verdict::Forward
}

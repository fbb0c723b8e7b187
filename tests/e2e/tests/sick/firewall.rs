//! A proxy at a node's advertised address that can block inbound connections. The node's own connections bypass it.

use std::future::pending;
use std::io;

use tokio::sync::watch;
use waltz_test_proxy::{Connection, Proxy};

use crate::hello::read_hello;

/// What happens to new and established connections. A dropped connection stays open and silent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    Accept,
    DropAll,
    DropClients,
    CloseAll,
}

pub(crate) struct Firewall {
    proxy: Proxy,
    rule: watch::Sender<Rule>,
}

impl Firewall {
    /// Starts forwarding to the address `node`. It has its own thread, so that the test's clients don't slow the node.
    pub(crate) fn start(node: String) -> io::Result<Self> {
        let (rule, rules) = watch::channel(Rule::Accept);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let proxy = {
            let _in_own_runtime = runtime.enter();
            Proxy::start_with(move |connection| filter(connection, node.clone(), rules.clone()))
        };
        std::thread::spawn(move || runtime.block_on(pending::<()>()));
        Ok(Self { proxy, rule })
    }

    pub(crate) fn address(&self) -> String {
        self.proxy.address()
    }

    pub(crate) fn set(&self, rule: Rule) {
        self.rule.send_replace(rule);
    }
}

/// Forwards a connection until a rule blocks it.
async fn filter(
    mut connection: Connection,
    node: String,
    mut rules: watch::Receiver<Rule>,
) -> io::Result<()> {
    let (hello, is_client) = read_hello(connection.client()).await?;
    connection.unread(&hello);
    let blocks = |rule: &Rule| *rule != Rule::Accept && (is_client || *rule != Rule::DropClients);
    let rule = tokio::select! {
        biased;
        rule = rules.wait_for(blocks) => *rule.map_err(io::Error::other)?,
        ended = connection.forward(node) => return ended,
    };
    if rule == Rule::CloseAll {
        return Ok(());
    }
    // Each end has to give up by itself.
    connection.discard().await
}

//! A proxy at a node's advertised address that can block inbound connections. The node's own connections bypass it.

use std::io;

use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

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
    pub(crate) address: String,
    rule: watch::Sender<Rule>,
}

impl Firewall {
    /// Starts forwarding to the address `node`. It has its own thread, so that the test's clients don't slow the node.
    pub(crate) fn start(node: String) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?.to_string();
        let (rule, rules) = watch::channel(Rule::Accept);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let accept = async move {
            let listener = TcpListener::from_std(listener).expect("the runtime has I/O");
            while let Ok((dialler, _)) = listener.accept().await {
                tokio::spawn(forward(dialler, node.clone(), rules.clone()));
            }
        };
        std::thread::spawn(move || runtime.block_on(accept));
        Ok(Self { address, rule })
    }

    pub(crate) fn set(&self, rule: Rule) {
        self.rule.send_replace(rule);
    }
}

async fn forward(
    mut dialler: TcpStream,
    node: String,
    mut rules: watch::Receiver<Rule>,
) -> anyhow::Result<()> {
    dialler.set_nodelay(true)?;
    let (hello, is_client) = read_hello(&mut dialler).await?;
    let blocks = |rule: &Rule| *rule != Rule::Accept && (is_client || *rule != Rule::DropClients);
    // The node's end must stay open while the connection is silent.
    let mut upstream = None;
    let copy = async {
        let node = upstream.insert(TcpStream::connect(node).await?);
        node.set_nodelay(true)?;
        node.write_all(&hello).await?;
        copy_bidirectional(&mut dialler, node).await
    };
    let rule = tokio::select! {
        biased;
        rule = rules.wait_for(blocks) => *rule?,
        _ = copy => return Ok(()),
    };
    if rule != Rule::CloseAll {
        // Each end has to give up by itself.
        for end in [Some(dialler), upstream].iter_mut().flatten() {
            tokio::io::copy(end, &mut tokio::io::sink()).await?;
        }
    }
    Ok(())
}

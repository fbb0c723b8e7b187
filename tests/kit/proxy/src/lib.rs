//! A TCP proxy on loopback, with which tests inject network faults.
//!
//! [`Proxy::start`] forwards every connection to one server. The test can then [cut](Proxy::cut) or
//! [silence](Proxy::silence) the connections. A fault that depends on the protocol, such as a break just before a
//! `COMMIT`, belongs to its test: [`Proxy::start_with`] passes each [`Connection`] to the test's own handler.

mod connection;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;

pub use connection::{Connection, Direction, Target, Verdict};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A running proxy. Dropping it closes its port and all its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    is_cut: watch::Sender<bool>,
    silences: watch::Sender<()>,
    accepting: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy that forwards all connections to `server`.
    ///
    /// # Panics
    /// Outside a tokio runtime, or when no port is free.
    pub fn start(server: impl Into<Target>) -> Self {
        let server = server.into();
        Self::start_with(move |mut connection| {
            let server = server.clone();
            async move { connection.forward(server).await }
        })
    }

    /// Starts a proxy that runs `handler` for each connection, in a task of its own.
    ///
    /// The handler's error is ignored, because broken connections are expected here.
    ///
    /// # Panics
    /// Outside a tokio runtime, or when no port is free.
    pub fn start_with<F>(handler: impl Fn(Connection) -> F + Send + 'static) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let listener = listen().expect("the proxy listens on a free port");
        let address = listener.local_addr().expect("a listener has an address");
        let (is_cut, cuts) = watch::channel(false);
        let silences = watch::Sender::new(());
        let later_silences = silences.clone();
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let handling = handler(Connection::new(client));
                // A new subscription has not seen the earlier silences, so they don't affect this connection.
                tokio::spawn(supervise(handling, cuts.clone(), later_silences.subscribe()));
            }
        });
        Self { address, is_cut, silences, accepting }
    }

    /// The proxy's address, as `HOST:PORT`.
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// The proxy's port on `127.0.0.1`.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// While the proxy is cut, it closes all open connections and every new one.
    pub fn cut(&self, is_cut: bool) {
        self.is_cut.send_replace(is_cut);
    }

    /// The open connections stop forwarding but stay open, as when a firewall forgets them. New connections work.
    pub fn silence(&self) {
        self.silences.send_replace(());
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
        self.cut(true);
    }
}

fn listen() -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Runs the handler of one connection until it ends, or until the proxy is cut or silenced.
async fn supervise(
    handling: impl Future<Output = io::Result<()>>,
    mut cuts: watch::Receiver<bool>,
    mut silences: watch::Receiver<()>,
) {
    let mut handling = pin!(handling);
    tokio::select! {
        biased;
        _ = cuts.wait_for(|is_cut| *is_cut) => return,
        _ = silences.changed() => {}
        _ = &mut handling => return,
    }
    // The handler is no longer polled, but it still owns the sockets and so keeps them open.
    let _ = cuts.wait_for(|is_cut| *is_cut).await;
}

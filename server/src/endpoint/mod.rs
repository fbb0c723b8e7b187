//! Shared setup of the node's HTTP endpoints. Each binds its socket early, and runs on its own thread and runtime so
//! that requests don't delay the node's event loop.

mod placed;
mod shutdown;

use std::net::{SocketAddr, TcpListener};
use std::{io, thread};

use anyhow::Context;
pub(crate) use placed::Placed;
#[cfg(feature = "http")]
pub(crate) use shutdown::SHUTDOWN_TIME;
pub(crate) use shutdown::{Listeners, Shutdown};

/// A bound socket that will be served on its own thread.
#[derive(Debug)]
pub struct Endpoint {
    listener: TcpListener,
    address: SocketAddr,
    purpose: &'static str,
}

impl Endpoint {
    /// Takes the address, so that one in use is found out before any data is touched. The purpose is what
    /// is answered there, for people.
    ///
    /// # Errors
    /// When it can't be had.
    pub fn bind(address: SocketAddr, purpose: &'static str) -> anyhow::Result<Self> {
        let bind = || {
            let listener = TcpListener::bind(address)?;
            listener.set_nonblocking(true)?;
            let address = listener.local_addr()?;
            io::Result::Ok(Self { listener, address, purpose })
        };
        bind().with_context(|| format!("could not listen for {purpose} on {address}"))
    }

    /// Where it listens; never port 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Answers on a thread of this name from now on, as long as the process lives.
    ///
    /// # Errors
    /// When the operating system has no thread, or nothing that a runtime needs, to give.
    pub(crate) fn serve<A>(
        self,
        thread: &str,
        answer: impl FnOnce(tokio::net::TcpListener) -> A + Send + 'static,
    ) -> anyhow::Result<()>
    where
        A: Future<Output = io::Result<()>>,
    {
        let Self { listener, purpose, .. } = self;
        // Its lines in the log say whose they are, too.
        let span = tracing::Span::current();
        let start = || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
            let listener = {
                let _entered = runtime.enter();
                tokio::net::TcpListener::from_std(listener)?
            };
            let serve = move || {
                let _named = span.entered();
                if let Err(error) = runtime.block_on(async { answer(listener).await }) {
                    tracing::error!("stopped serving {purpose}: {error}");
                }
            };
            thread::Builder::new().name(thread.to_owned()).spawn(serve).map(drop)
        };
        io::Result::Ok(start()?).with_context(|| format!("could not start serving {purpose}"))
    }
}

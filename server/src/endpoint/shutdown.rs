//! Lets the HTTP and Kafka listeners finish before the node stops. They stop accepting, and answer the requests that they
//! have taken while the shards still run. Otherwise a caller could not tell whether its append was committed.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// How long the node waits for its listeners.
pub(crate) const SHUTDOWN_TIME: Duration = Duration::from_secs(5);

/// The process's end of the shutdown.
#[derive(Debug, Default)]
pub(crate) struct Listeners {
    has_begun: watch::Sender<bool>,
    /// Each listener holds a receiver until it has finished.
    open: watch::Sender<()>,
}

/// Tells a listener, or one of its requests, that the node is stopping.
#[derive(Debug, Clone)]
pub(crate) struct Shutdown(watch::Receiver<bool>);

/// The node waits until this is dropped.
#[derive(Debug)]
pub(crate) struct OpenListener {
    _open: watch::Receiver<()>,
}

impl Listeners {
    /// Registers a listener.
    pub(crate) fn add(&self) -> (Shutdown, OpenListener) {
        (Shutdown(self.has_begun.subscribe()), OpenListener { _open: self.open.subscribe() })
    }

    /// Waits until all listeners have finished, for [`SHUTDOWN_TIME`] at most.
    pub(crate) async fn shut_down(self) {
        self.has_begun.send_replace(true);
        if timeout(SHUTDOWN_TIME, self.open.closed()).await.is_err() {
            tracing::info!("closing the connections that are still busy after {SHUTDOWN_TIME:?}");
        }
    }
}

impl Shutdown {
    /// Waits until the node is stopping.
    pub(crate) async fn begun(mut self) {
        // An error means that the process is already ending.
        let _ = self.0.wait_for(|has_begun| *has_begun).await;
    }
}

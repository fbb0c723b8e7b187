//! Feeds the watchdog of systemd, as `sd_notify(3)` describes it, for as long as the event loops of all shards answer.

use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use anyhow::Context;

use crate::health::Watcher;

/// How many checks fit into the watchdog's timeout, so that one late answer does not end the process.
const CHECKS_PER_TIMEOUT: u32 = 4;

/// The shards that the watchdog checks, once they run.
#[derive(Debug)]
pub(super) struct Watchdog(Arc<OnceLock<Vec<Watcher>>>);

impl Watchdog {
    /// Starts to feed the watchdog, if the service manager has one for this process. Reading the journals back may take
    /// longer than its timeout, so it is fed unconditionally until [`Self::watch`].
    ///
    /// # Errors
    /// When the service manager's socket is invalid, or there is no thread.
    pub(super) fn start() -> anyhow::Result<Option<Self>> {
        let variable = |name| std::env::var(name).ok();
        let is_for_this_process =
            variable("WATCHDOG_PID").is_none_or(|id| id == std::process::id().to_string());
        let timeout = variable("WATCHDOG_USEC").and_then(|micros| micros.parse().ok());
        let timeout = timeout.filter(|micros| *micros > 0 && is_for_this_process);
        let (Some(socket), Some(micros)) = (variable("NOTIFY_SOCKET"), timeout) else {
            return Ok(None);
        };
        Self::feed(&socket, Duration::from_micros(micros))
            .map(Some)
            .with_context(|| format!("could not feed the watchdog at {socket} (NOTIFY_SOCKET)"))
    }

    fn feed(socket: &str, timeout: Duration) -> io::Result<Self> {
        let address = address_of(socket)?;
        let socket = UnixDatagram::unbound()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let shards = Arc::new(OnceLock::<Vec<Watcher>>::new());
        let watchdog = Self(shards.clone());
        thread::Builder::new().name("watchdog".to_owned()).spawn(move || {
            loop {
                let mut watchers = shards.get().into_iter().flatten();
                match watchers.try_for_each(|shard| runtime.block_on(shard.measure()).map(drop)) {
                    Ok(()) => {
                        if let Err(error) = socket.send_to_addr(b"WATCHDOG=1", &address) {
                            tracing::warn!("could not feed the watchdog: {error}");
                        }
                    }
                    Err(silent) => tracing::warn!("the watchdog is not fed, because {silent}"),
                }
                thread::sleep(timeout / CHECKS_PER_TIMEOUT);
            }
        })?;
        Ok(watchdog)
    }

    /// Feeds the watchdog from now on only while these shards answer.
    pub(super) fn watch(self, shards: Vec<Watcher>) {
        self.0.get_or_init(|| shards);
    }
}

fn address_of(socket: &str) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.strip_prefix('@') {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::observer;

    #[test]
    fn a_loop_that_hangs_starves_the_watchdog() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let manager = UnixDatagram::bind(&path).unwrap();
        manager.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let watchdog = Watchdog::feed(path.to_str().unwrap(), Duration::from_millis(40)).unwrap();
        manager.recv(&mut [0; 64]).expect("it is fed during the start");

        let (_never_polled, watcher) = observer(Duration::from_millis(10));
        watchdog.watch(vec![watcher]);
        manager.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        // Messages from before may still be in the socket's queue.
        assert!((0..1000).any(|_| manager.recv(&mut [0; 64]).is_err()));
    }
}

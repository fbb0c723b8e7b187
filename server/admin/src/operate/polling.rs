//! Paces the loops that wait for a change of the cluster, on a client's clock.
//!
//! Procedures never use tokio's clock directly, so that the simulator can run them unchanged, in simulated time.

use std::time::Duration;

use waltz_client::Client;
use waltz_core::time::Time;
use waltz_runtime::Clock;

/// How often a procedure checks whether its change has taken effect.
const INTERVAL: Duration = Duration::from_millis(200);

/// A wait that began at some time.
#[derive(Debug)]
pub(super) struct Polling {
    clock: Clock,
    begun: Time,
}

impl Polling {
    pub(super) fn begin(client: &Client) -> Self {
        Self { clock: client.clock().clone(), begun: client.clock().now() }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.clock.now().since(self.begun)
    }

    /// Waits until the next check is due.
    pub(super) async fn pause(&self) {
        self.clock.sleep(INTERVAL).await;
    }
}

//! Asks the cluster whether a client has the role `writer`, for requests that another client carries out.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::sleep;
use waltz_client::operator::OperateError;
use waltz_client::{Client, PartitionId};

use super::refusal::Refusal;

/// After this time the check is probably waiting for the coordinator.
const SLOW: Duration = Duration::from_millis(20);

/// The check of one client.
#[derive(Debug, Default)]
pub(super) struct WriterCheck {
    has_passed: AtomicBool,
}

impl WriterCheck {
    /// Whether the last check has succeeded.
    pub(super) fn has_passed(&self) -> bool {
        self.has_passed.load(Ordering::Relaxed)
    }

    /// # Errors
    /// When the client lacks the role in its log right now, or no node answers.
    pub(super) async fn run(&self, client: &Client) -> Result<(), Refusal> {
        // No consumer has the empty name, so this request only checks the role.
        let removal = client.remove_consumer(PartitionId(0), "");
        // A node denies that request at once, but otherwise holds it for seconds while it has no coordinator. So that
        // jobs go on meanwhile, the reply to a later request counts as proof that no denial is coming.
        let later_request = async {
            sleep(SLOW).await;
            client.consumers(None).await
        };
        let result = tokio::select! {
            biased;
            result = removal => result,
            Ok(_) = later_request, if self.has_passed() => Ok(()),
        };
        let has_passed = matches!(result, Ok(()) | Err(OperateError::Refused(_)));
        self.has_passed.store(has_passed, Ordering::Relaxed);
        if has_passed { Ok(()) } else { Ok(result?) }
    }
}

//! Callbacks that a test can make fail or hang.

use std::time::Duration;

use tokio::sync::watch;
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, Mark, PartitionId, Transaction,
    TransactionId,
};

pub(crate) const P: PartitionId = PartitionId(0);
pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// What `apply_transaction` does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Applies,
    Fails,
    Hangs,
}

#[derive(Debug, Clone)]
pub(crate) struct Gated {
    mode: watch::Sender<Mode>,
    /// The mark that the database claims for partition [`P`].
    start: Mark,
}

impl Gated {
    pub(crate) fn new(mode: Mode) -> Self {
        Self { mode: watch::Sender::new(mode), start: Mark::NONE }
    }

    /// A database whose mark is beyond the end of the log, which ends its feed.
    pub(crate) fn ahead_of_the_log() -> Self {
        Self { start: Mark::at(TransactionId(99)), ..Self::new(Mode::Applies) }
    }

    pub(crate) fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }
}

impl ClientCallbacks for Gated {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(if partition == P { self.start } else { Mark::NONE })
    }

    async fn apply_transaction(&self, _: &Transaction) -> Result<(), CallbackError> {
        match *self.mode.subscribe().wait_for(|mode| *mode != Mode::Hangs).await? {
            Mode::Fails => Err("the disk is full".into()),
            _ => Ok(()),
        }
    }
}

pub(crate) async fn append(client: &Client) -> TransactionId {
    client.append(P, AppendRequest::new(vec![0; 1000])).await.expect("it is committed")
}

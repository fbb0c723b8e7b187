//! The shop's releases, its `apply`, and an instance that does what the operator asks.

use madsim::time::timeout;
use tokio::sync::{mpsc, oneshot};
use waltz_client::{
    CallbackError, Client, Events, PartitionId, SubmitOptions, Transaction, TransactionBuilder,
    TransactionContext,
};
use waltz_marks::{Failure, FailureKind, Guard};

use super::SECOND;
use crate::databases::PAUSE;
use crate::databases::database::Connection;

pub(super) const SALE: &str = "sale";
/// Its `apply` registers an after-commit hook.
pub(super) const MAIL: &str = "mail";
/// Only the new release applies this event.
pub(super) const REFUND: &str = "refund";
/// No release applies this event.
pub(super) const VIEW: &str = "view";

/// A version of the shop, with its setting for refunds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Release {
    Old,
    New,
    /// The new release, which accepts that the database has passed refunds.
    Confirmed,
    /// The old release after a rollback.
    Retired,
}

impl Release {
    pub(crate) fn events(self) -> Events {
        let refund = match self {
            Self::Old => None,
            Self::New => Some(REFUND),
            Self::Confirmed => Some("refund:confirmed"),
            Self::Retired => Some("refund:retired"),
        };
        Events::new([SALE, MAIL, "view:ignored"].into_iter().chain(refund))
    }

    pub(super) fn applies_refunds(self) -> bool {
        matches!(self, Self::New | Self::Confirmed)
    }
}

/// The data of each of the shop's transactions is a unique serial number.
pub(super) fn serial_in(data: &[u8]) -> Option<u64> {
    str::from_utf8(data).ok()?.parse().ok()
}

/// Inserts a row for whatever it gets, so the rows show which transactions the driver has selected.
pub(crate) async fn apply(
    transaction: &Transaction,
    connection: &Connection,
    guard: &Guard,
) -> Result<(), Failure> {
    let serial = serial_in(transaction.loaded_bytes().expect("the feed has data"));
    let serial = serial.expect("`apply` gets none of Waltz's own records");
    let checked = guard.check("INSERT INTO ledger (serial) VALUES (?)");
    checked.map_err(|refusal| Failure::new(FailureKind::Application, refusal))?;
    let inserted = connection.insert_serial(transaction.partition(), serial).await;
    inserted.inspect_err(|failure| guard.statement_failed(failure))?;
    if transaction.event() == Some(MAIL) && guard.request_commit() {
        connection.register_hook(serial)?;
    }
    Ok(())
}

/// A transaction of the shop, and the decision that appends it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    pub(super) partition: PartitionId,
    pub(super) event: &'static str,
    pub(super) serial: u64,
}

impl TransactionContext for Entry {
    fn partition(&self, _: u32) -> PartitionId {
        self.partition
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        builder.event(self.event).data_bytes(self.serial.to_string());
        Ok(true)
    }
}

pub(super) enum Request {
    Submit(Entry),
    Report(oneshot::Sender<Status>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Status {
    /// It has applied the whole log.
    Current,
    /// Its health says that the database has passed a declared event.
    Refused,
    Behind(Option<String>),
}

pub(super) async fn serve(client: Client, mut requests: mpsc::UnboundedReceiver<Request>) {
    while let Some(request) = requests.recv().await {
        let client = client.clone();
        madsim::task::spawn(async move {
            match request {
                // The checks learn from the log what was committed.
                Request::Submit(entry) => {
                    let options = SubmitOptions::default().timeout(2 * SECOND);
                    drop(client.submit_with(entry, options).await)
                }
                Request::Report(reply) => drop(reply.send(status(&client).await)),
            }
        });
    }
}

async fn status(client: &Client) -> Status {
    let is_flushed = timeout(PAUSE, client.flush()).await.is_ok_and(|flushed| flushed.is_ok());
    let health = client.health();
    let mut problems = health.partitions.values().filter_map(|one| one.problem.as_deref());
    if problems.any(|problem| problem.contains("has already passed")) {
        Status::Refused
    } else if is_flushed && health.is_healthy() {
        Status::Current
    } else {
        Status::Behind(health.problem())
    }
}

//! Transfers between branches: debits an account in one partition and credits an account in the other.

use waltz_client::errors::CallbackError;
use waltz_client::legacy::{Delivery, Origin, Recipient};
use waltz_client::{
    Json, PartitionId, PartitionLocalLock, Transaction, TransactionBuilder, TransactionContext,
};

use crate::ledger::{self, Books};
use crate::log::{self, Account, BRANCHES, Entry, Transfer};

/// Opens an account, unless it is open.
pub(crate) struct Open {
    pub(crate) books: Books,
    pub(crate) account: Account,
    pub(crate) cents: i64,
}

impl TransactionContext for Open {
    fn partition(&self, _: u32) -> PartitionId {
        log::partition(self.account)
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let Self { account, cents, .. } = *self;
        let mut rows = self.books.read(builder).await?;
        if ledger::balance(&mut rows, account).await?.is_some() {
            return Ok(false);
        }
        let entry = Entry::Opened { account, cents };
        builder.header(BRANCHES).write_lock(log::lock(account)).data(&Json, &entry)?;
        Ok(true)
    }
}

/// Takes the money from the payer, unless that was done or there is too little.
pub(crate) struct Send {
    pub(crate) books: Books,
    pub(crate) transfer: Transfer,
}

impl TransactionContext for Send {
    fn partition(&self, _: u32) -> PartitionId {
        log::partition(self.transfer.from)
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let Transfer { number, from, cents, .. } = self.transfer;
        let mut rows = self.books.read(builder).await?;
        let balance = ledger::balance(&mut rows, from).await?.ok_or("there is no such payer")?;
        if balance < cents || ledger::is_known(&mut rows, number).await? {
            return Ok(false);
        }
        builder
            .header(BRANCHES)
            .write_lock(log::lock(from))
            .write_lock(PartitionLocalLock::new("transfer", number.unsigned_abs()))
            .data(&Json, &Entry::Sent(self.transfer))?;
        Ok(true)
    }
}

/// The branches as recipients of each other's money.
#[derive(Debug, Clone)]
pub(crate) struct Branches {
    pub(crate) books: Books,
}

impl Recipient for Branches {
    fn concerns(&self, sent: &Transaction) -> bool {
        sent.header() == BRANCHES
    }

    async fn destinations(
        &self,
        sent: &Transaction,
        _: u32,
    ) -> Result<Vec<PartitionId>, CallbackError> {
        Ok(match sent.data(&Json).await? {
            Entry::Sent(transfer) => vec![log::partition(transfer.to)],
            Entry::Refused { transfer, .. } => vec![log::partition(transfer.from)],
            _ => Vec::new(),
        })
    }

    async fn last_received(
        &self,
        at: PartitionId,
        from: PartitionId,
    ) -> Result<Option<Origin>, CallbackError> {
        let origin = ledger::last_received(at, from).fetch_optional(self.books.pool()).await?;
        Ok(origin.map(|origin| origin.parse()).transpose()?)
    }

    async fn last_received_by(
        &self,
        builder: &mut TransactionBuilder,
        from: PartitionId,
    ) -> Result<Option<Origin>, CallbackError> {
        let mut rows = self.books.read(builder).await?;
        let origin = rows.fetch_optional(ledger::last_received(builder.partition(), from)).await?;
        Ok(origin.map(|origin| origin.parse()).transpose()?)
    }

    async fn receive(
        &self,
        delivery: &Delivery,
        builder: &mut TransactionBuilder,
    ) -> Result<(), CallbackError> {
        let origin = delivery.origin;
        let mut rows = self.books.read(builder).await?;
        let entry = match delivery.sent.data(&Json).await? {
            Entry::Sent(transfer) if ledger::balance(&mut rows, transfer.to).await?.is_some() => {
                builder.append_lock(log::lock(transfer.to));
                Entry::Received { transfer, origin }
            }
            Entry::Sent(transfer) => {
                // Depends on there being no such account.
                builder.read_lock(log::lock(transfer.to));
                Entry::Refused { transfer, origin }
            }
            Entry::Refused { transfer, .. } => {
                builder.append_lock(log::lock(transfer.from));
                Entry::Refunded { transfer, origin }
            }
            other => return Err(format!("{other:?} has nothing to give").into()),
        };
        builder.header(BRANCHES).data(&Json, &entry)?;
        Ok(())
    }
}

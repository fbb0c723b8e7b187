//! A ticket service without a database: shows and accounts are entities of the log.
//!
//! A sale takes three steps, as a show and the accounts may be in two partitions:
//!
//! ```text
//!   show: reserved ──▶ accounts: paid or refused ──▶ show: sold or released
//!   show: returned ──▶ accounts: refunded ─────────▶ show: released
//! ```
//!
//! Every step knows its order and does nothing the second time. So any instance can finish what another one has
//! begun, and a step that ended in doubt is simply taken again.

pub mod account;
pub mod commands;
pub mod report;
pub mod rush;
pub mod show;

use account::{Account, BOX_OFFICE, Payment};
use show::{Refusal, Show, Stage};
use waltz_client::errors::{DecideError, EntityError};
use waltz_client::{Client, Entities};

/// The number that a customer gives to one purchase.
pub type Order = u64;

/// One instance of the service.
#[derive(Debug, Clone)]
pub struct BoxOffice {
    /// All shows.
    pub shows: Entities<Show>,
    /// All accounts.
    pub accounts: Entities<Account>,
}

impl BoxOffice {
    /// Its entities are in the first four partitions of the client's log.
    pub fn new(client: &Client) -> Self {
        Self { shows: client.entities(4).snapshots(1), accounts: client.entities(4) }
    }

    /// Sells a seat, and says which.
    ///
    /// # Errors
    /// Why there is no ticket, or why that is not known yet.
    pub async fn buy(
        &self,
        show: &str,
        order: Order,
        customer: &str,
    ) -> Result<u32, DecideError<Refusal>> {
        let customer = customer.to_owned();
        self.shows.decide(show, move |show| show.reserve(order, &customer)).await?;
        self.finish(show, order).await?;
        self.shows.read(show, move |show| show.seat_of(order)).await?.map_err(DecideError::Declined)
    }

    /// Takes a ticket back, and refunds it.
    ///
    /// # Errors
    /// When the order has no ticket, or the refund has to be asked for again.
    pub async fn refund(&self, show: &str, order: Order) -> Result<(), DecideError<Refusal>> {
        self.shows.decide(show, move |show| show.give_back(order)).await?;
        self.finish(show, order).await
    }

    /// Finishes the orders of a show that any instance has left open.
    ///
    /// # Errors
    /// Why one of them is still open.
    pub async fn finish_all(&self, show: &str) -> Result<(), DecideError<Refusal>> {
        for order in self.shows.read(show, Show::open_orders).await? {
            self.finish(show, order).await?;
        }
        Ok(())
    }

    /// Moves the money that an order waits for, and tells its show.
    async fn finish(&self, show: &str, order: Order) -> Result<(), DecideError<Refusal>> {
        let (ticket, price) =
            self.shows.read(show, move |show| (show.ticket(order), show.price)).await?;
        let Some(ticket) = ticket.filter(|ticket| ticket.stage.is_open()) else { return Ok(()) };
        let stage = ticket.stage;
        let keys = [ticket.customer.as_str(), BOX_OFFICE];
        let settle = move |[customer, _]: [&Account; 2]| match stage {
            Stage::Reserved => Ok(customer.pay(order, price)),
            _ => Ok(customer.refund(order, price)),
        };
        let is_paid = self.accounts.decide_together(keys, settle).await? == Payment::Paid;
        self.shows.decide(show, move |show| Ok(show.settle(order, stage, is_paid))).await
    }

    /// What an account has.
    ///
    /// # Errors
    /// When the log can't be read.
    pub async fn balance(&self, account: &str) -> Result<i64, EntityError> {
        self.accounts.read(account, |account| account.balance).await
    }
}

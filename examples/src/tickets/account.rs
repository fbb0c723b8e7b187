//! The account entity: its balance and the payment status of its orders.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use waltz_client::{Entity, Home};

use super::Order;

/// The account that customers pay to.
pub const BOX_OFFICE: &str = "box office";

/// What became of an order's money. A refusal is noted too, so that nobody pays for a seat that was released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payment {
    /// The box office has it.
    Paid,
    /// The customer had too little.
    Refused,
    /// The customer has it back.
    Refunded,
}

/// What happens to an account.
#[derive(Debug, Serialize, Deserialize)]
pub enum AccountChange {
    /// It begins with so much.
    Opened(i64),
    /// It gets so much, or gives it.
    Booked(i64),
    /// An order of its owner is settled.
    Settled(Order, Payment),
}

/// An account.
#[derive(Debug, Clone, Default)]
pub struct Account {
    /// What it has.
    pub balance: i64,
    is_open: bool,
    payments: BTreeMap<Order, Payment>,
}

impl Entity for Account {
    const KIND: &str = "account";
    /// Any two of them can be in one decision.
    const HOME: Home = Home::Constant("bank");
    type Change = AccountChange;

    fn apply(&mut self, change: &AccountChange) {
        match *change {
            AccountChange::Opened(balance) => (self.balance, self.is_open) = (balance, true),
            AccountChange::Booked(amount) => self.balance += amount,
            AccountChange::Settled(order, payment) => _ = self.payments.insert(order, payment),
        }
    }
}

/// The changes of the customer and of the box office, and where the order stands then.
type Transfer = ([Vec<AccountChange>; 2], Payment);

impl Account {
    /// Opens it, once.
    pub fn open(&self, balance: i64) -> (Vec<AccountChange>, ()) {
        (Vec::from_iter((!self.is_open).then_some(AccountChange::Opened(balance))), ())
    }

    /// Pays for an order if there is enough, once.
    pub fn pay(&self, order: Order, price: i64) -> Transfer {
        match self.payments.get(&order) {
            Some(payment) => (Default::default(), *payment),
            None if self.balance < price => transfer(order, 0, Payment::Refused),
            None => transfer(order, price, Payment::Paid),
        }
    }

    /// Gets back what it has paid for an order, once.
    pub fn refund(&self, order: Order, price: i64) -> Transfer {
        match self.payments.get(&order) {
            Some(Payment::Paid) => transfer(order, -price, Payment::Refunded),
            _ => (Default::default(), Payment::Refunded),
        }
    }
}

fn transfer(order: Order, amount: i64, payment: Payment) -> Transfer {
    let customer = vec![AccountChange::Booked(-amount), AccountChange::Settled(order, payment)];
    ([customer, vec![AccountChange::Booked(amount)]], payment)
}

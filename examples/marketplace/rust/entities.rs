//! The entities of `entities.py`. They declare every change, and keep only the state that this program decides on.

use serde::{Deserialize, Serialize};
use waltz_client::Entity;

use crate::money::Money;

#[derive(Serialize, Deserialize)]
pub(crate) enum ListingChange {
    Listed { seller: String, price: Money, units: u32 },
    Taken { units: u32 },
    Returned { units: u32 },
}

#[derive(Clone, Default)]
pub(crate) struct Listing {
    pub(crate) seller: String,
    pub(crate) price: Money,
    pub(crate) stock: u32,
}

impl Entity for Listing {
    const KIND: &str = "listing";
    type Change = ListingChange;

    fn apply(&mut self, change: &ListingChange) {
        match change {
            ListingChange::Listed { seller, price, units } => {
                *self = Self { seller: seller.clone(), price: *price, stock: *units };
            }
            ListingChange::Taken { units } => self.stock -= units,
            ListingChange::Returned { units } => self.stock += units,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum WalletChange {
    Credited { amount: Money },
    Debited { amount: Money },
}

#[derive(Clone, Default)]
pub(crate) struct Wallet {
    pub(crate) balance: Money,
}

impl Entity for Wallet {
    const KIND: &str = "wallet";
    type Change = WalletChange;

    fn apply(&mut self, change: &WalletChange) {
        match change {
            WalletChange::Credited { amount } => self.balance.0 += amount.0,
            WalletChange::Debited { amount } => self.balance.0 -= amount.0,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum OrderChange {
    Placed { buyer: String, seller: String, item: String, units: u32, prepaid: Money, due: Money },
    Confirmed { card: String, address: String },
    Paid,
    Refunded,
    Expired,
}

#[derive(Clone, Default)]
pub(crate) struct Order {
    pub(crate) due: Money,
}

impl Entity for Order {
    const KIND: &str = "order";
    type Change = OrderChange;

    fn apply(&mut self, change: &OrderChange) {
        if let OrderChange::Placed { due, .. } = change {
            self.due = *due;
        }
    }
}

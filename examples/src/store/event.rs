//! The store's events. Each has all that `apply` needs beyond the rows of its own partition.

use serde::{Deserialize, Serialize};

/// What has happened to a customer.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Event {
    /// A customer has registered, and paid `cents` into the wallet. The name is encrypted.
    Registered { customer: u32, name: String, town: String, cents: i64 },
    /// An order was paid from the wallet. Its time is in microseconds since 1970.
    Ordered { customer: u32, id: i64, placed_at: i64, cents: i64 },
    /// Money was paid out of the wallet.
    Withdrawn { customer: u32, cents: i64 },
}

impl Event {
    /// The event's name in the log.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Registered { .. } => "store.registered",
            Self::Ordered { .. } => "store.ordered",
            Self::Withdrawn { .. } => "store.withdrawn",
        }
    }
}

/// What a caller asks for.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the events describe the fields")]
pub enum Request {
    /// It is declined if the customer exists.
    Register { name: String, town: String, cents: i64 },
    /// It is declined unless the wallet covers it.
    Order { cents: i64 },
    /// It is declined unless the wallet covers it.
    Withdraw { cents: i64 },
}

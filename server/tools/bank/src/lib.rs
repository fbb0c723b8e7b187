//! The bank workload of `waltz demo` and the simulator.
//!
//! The log is the source of truth; services build their databases of balances from it. Transfers take write locks on
//! both accounts, so two services never spend the same money. The crate is independent of the runtime, so the same
//! checks run on real and simulated nodes.
//!
//! It contains the transaction format ([`Operation`]), the database ([`Database`]), the service instances
//! ([`Service`]), the inputs ([`Ledger`], [`Transfers`]) and the checks ([`Tally`], [`Replay`], [`Audit`]).

mod account;
mod audit;
mod database;
mod ledger;
mod operation;
mod reader;
mod replay;
mod service;
mod shared_file;
mod tally;
mod transfers;

pub use account::AccountId;
pub use audit::{Audit, Violation};
pub use database::{Database, DatabaseError, Projection, Statement};
pub use ledger::{Ledger, LedgerError, Row};
pub use operation::{Operation, OperationError, Posting};
pub use reader::ReadError;
pub use replay::{Replay, ReplayError};
pub use service::{Ended, Job, Jobs, Service};
pub use tally::{Callback, Ending, Fate, Tally, Totals};
pub use transfers::Transfers;

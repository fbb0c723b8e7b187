//! Real databases and coordinators for tests and for `waltz demo`: found on the machine, started on
//! directories of their own, stopped with the tests that started them.
//!
//! ```no_run
//! # fn main() -> Result<(), waltz_databases::ServerError> {
//! let server = waltz_databases::Server::start(waltz_databases::Kind::Postgres)?;
//! let url = server.create_database("accounts")?;
//! server.kill()?; // as a crash would
//! server.restart()?;
//! # Ok(())
//! # }
//! ```
//!
//! Databases listen on sockets in their directories only, coordinators on ports of loopback that
//! the system chose and nobody else is given: no two servers can want the same. A server syncs to
//! the disk as in production. Starting a server never installs it. A test begins with [`needs!`], which installs
//! what is missing or else says that the test was skipped.

mod install;

mod seaweed;

pub use install::{has, install};
pub use seaweed::Seaweed;
pub use waltz_launcher::programs::{Program, require};
pub use waltz_launcher::{
    CoordinatorKind, CoordinatorServer, Held, Kind, Place, Server, ServerError, ServerTls,
};

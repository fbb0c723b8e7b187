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

mod account;
mod coordinator;
mod error;
mod etcd;
mod install;
mod mariadb;
mod place;
mod port;
mod postgres;
mod process;
mod programs;
mod running;
mod seaweed;
mod server;
mod tls;
mod zookeeper;

pub use coordinator::{CoordinatorKind, CoordinatorServer};
pub use error::ServerError;
pub use install::{has, install};
pub use place::Place;
pub use port::Held;
pub use programs::{Program, require};
pub use seaweed::Seaweed;
pub use server::{Kind, Server};
pub use tls::ServerTls;

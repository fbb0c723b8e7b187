//! Starts and stops local server processes for `waltz demo` and for tests: etcd, ZooKeeper, PostgreSQL and MariaDB.
//!
//! Each server gets a temporary directory and loopback ports of its own, and ends when its handle is dropped. This crate
//! never installs a program.

#![allow(missing_docs, reason = "only this workspace uses this crate")]

pub mod account;
mod coordinator;
mod error;
mod etcd;
mod mariadb;
mod place;
mod port;
mod postgres;
pub mod process;
pub mod programs;
mod running;
mod server;
mod tls;
mod zookeeper;

pub use coordinator::{CoordinatorKind, CoordinatorServer};
pub use error::ServerError;
pub use place::Place;
pub use port::Held;
pub use programs::{Program, require};
pub use server::{Kind, Server};
pub use tls::ServerTls;

//! Tests the HTTP interface end to end, on real nodes that may be killed.

mod access;
mod appending;
pub(crate) mod asking;
mod banks;
mod bounds;
mod description;
mod entities;
mod feeds;
mod freshness;
mod groups;
mod handovers;
mod histories;
mod hosted_workers;
mod logs;
mod names;
mod pages;
mod request_names;
mod roles;
mod shutdown;
pub(crate) mod workers;

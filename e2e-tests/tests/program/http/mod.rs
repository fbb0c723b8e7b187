//! Tests the HTTP interface as its users meet it: real nodes, real connections, real kills.

mod access;
mod appending;
pub(crate) mod asking;
mod banks;
mod bounds;
mod description;
mod feeds;
mod histories;
mod logs;
mod names;
mod roles;

//! The daily operations on a cluster, for `waltz admin` and the HTTP interface.
//!
//! An operation looks at the cluster, plans requests and has them granted. Plans are pure functions of what the
//! nodes say (`plan`) and leave out everything that is done already. So one that was interrupted goes on when it
//! is begun again. Nothing here decides about the log: a plan may be out of date, and the cluster refuses
//! requests that can't be granted.

pub mod operation;
pub mod operator;
pub mod plan;
pub mod replicas;
pub mod roster;

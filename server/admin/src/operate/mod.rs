//! The procedures of operators, shared by `waltz admin`, the HTTP interface and the simulator.
//!
//! A procedure surveys the cluster, plans admin requests and sends them. Plans (`plan`) are pure functions of the
//! survey and skip finished work, so running an interrupted procedure again resumes it. A plan may be stale, so the
//! cluster validates every request.
//!
//! Procedures reach the cluster and the clock only through clients, and write only to their [`operator::Operator`]. So
//! they run unchanged on tokio and in the simulator.

pub mod cluster;
pub mod connector;
mod from_flags;
pub mod holds;
pub mod identities;
pub mod logs;
mod majority;
pub mod moves;
pub mod nodes;
pub mod opening;
pub mod operation;
pub mod operator;
pub mod plan;
mod polling;
pub mod recovery;
pub mod replicas;
pub mod request_names;
pub mod roster;
pub mod trim;
pub mod upgrade;

//! Routine cluster operations, shared by `waltz admin` and the HTTP interface.
//!
//! An operation surveys the cluster, plans admin requests and sends them. Plans (`plan`) are pure functions of the
//! survey and skip finished work, so running an interrupted operation again resumes it. Safety does not depend on this
//! code: a plan may be stale, and the cluster validates every request.

pub mod holds;
pub mod operation;
pub mod operator;
pub mod plan;
pub mod replicas;
pub mod roster;

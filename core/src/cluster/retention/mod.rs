//! The parts of the cluster metadata that hold back trimming: registered consumers and retention holds.

pub(super) mod consumers;
pub(super) mod entities;
pub(super) mod holds;
pub(super) mod system_consumers;

//! The parts of the cluster metadata that hold back trimming: registered consumers and retention holds.

pub(crate) mod consumers;
pub(crate) mod entities;
pub(crate) mod names;
pub(crate) mod system_consumers;
pub(crate) mod trims;

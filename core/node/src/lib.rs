//! A node's state machine. It routes inputs between the node's connections, replicas, leaders and cluster metadata, and
//! includes the metadata quorum, the metrics and the flight recorder.

#![allow(missing_docs, reason = "only this workspace reads it")]

pub mod measure;
pub mod metadata_quorum;
pub mod node;
pub mod planted;
pub mod recorder;

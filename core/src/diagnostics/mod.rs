//! Ways to observe a node: metrics, the flight recorder, and readable transcripts of the replication protocol.

pub mod measure;
pub mod recorder;
pub mod transcript;

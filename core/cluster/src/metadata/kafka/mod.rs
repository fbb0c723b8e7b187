//! The Kafka listener's part of the cluster metadata: its view of it, and the space that consumer groups may use.

pub(crate) mod share;
mod view;

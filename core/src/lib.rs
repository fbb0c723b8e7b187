//! The core of Waltz: pure state machines that make all decisions.
//!
//! Each machine takes one input and appends its effects to a buffer that the caller owns. Nothing
//! here knows sockets, files, threads, clocks or randomness: time and random seeds come in, frames
//! and journal entries go out. That is why the code that ships and the code that is simulated are
//! the same code.
//!
//! This crate has no code of its own. It gathers the crates in its folder under one set of paths.

#![allow(missing_docs, reason = "only this workspace reads it, but for what waltz-client exports")]

pub use waltz_core_node::{metadata_quorum, node};
#[cfg(feature = "planted-bugs")]
pub use waltz_explorer as explorer;
pub use waltz_leader::{partition, sequencer};
pub use waltz_protocol::{
    access, codec, id, limits, log, planted_bugs, record, text, time, version,
};
pub use waltz_replica::{journal, storage};

/// The client's state machine.
pub mod client {
    pub use waltz_core_client::*;
}

/// The cluster metadata, placement and admin requests.
pub mod cluster {
    pub use waltz_cluster::admin::*;
    pub use waltz_cluster::agent::*;
    pub use waltz_cluster::controller::*;
    pub use waltz_cluster::metadata::*;
    pub use waltz_cluster::placement::*;
    pub use waltz_protocol::cluster::*;
}

/// The embedded coordinator and its messages.
pub mod coordinator {
    pub use waltz_cluster::coordinator::*;
    pub use waltz_protocol::coordinator::*;
}

/// Ways to observe a node: metrics, the flight recorder, and readable transcripts of the replication protocol.
pub mod diagnostics {
    pub use waltz_core_node::recorder;

    pub mod measure {
        pub use waltz_core_node::measure::*;
        pub use waltz_leader::measure::*;
        pub use waltz_protocol::wire::TrendStep;
        pub use waltz_replica::storage::{StorageMeasurements, StoredReplica};
    }

    pub mod transcript {
        pub use waltz_io::transcript::*;
        pub use waltz_leader::sequencer::output_text;
    }
}

/// The stored index of locks and event names.
pub mod index {
    pub use waltz_replica::index::*;

    pub mod jobs {
        pub use waltz_io::index::{IndexEvent, IndexJob, Lane, StoredCandidates};
        pub use waltz_replica::index::{IndexFiles, IndexWorker};
    }
}

/// A node's inputs and effects.
pub mod io {
    pub use waltz_io::*;
    pub use waltz_protocol::net::*;
    pub use waltz_protocol::report::*;
}

/// Lock keys and the conflict check.
pub mod locks {
    pub use waltz_leader::locks::*;
    pub use waltz_protocol::locks::*;
}

/// Queries, searches and append conditions.
pub mod planted {
    pub use waltz_cluster::planted::*;
    pub use waltz_core_client::planted::*;
    pub use waltz_core_node::planted::*;
    pub use waltz_io::planted::*;
    pub use waltz_leader::planted::*;
    pub use waltz_protocol::planted::*;
    pub use waltz_replica::planted::*;

    /// Lists the planted bugs of all crates of the core.
    pub fn core_bugs() -> Vec<PlantedBug> {
        [
            ProtocolBug::ALL,
            ClientMachineBug::ALL,
            IoBug::ALL,
            ReplicaBug::ALL,
            LeaderBug::ALL,
            ClusterBug::ALL,
            NodeBug::ALL,
        ]
        .concat()
    }
}

pub mod query {
    pub use waltz_protocol::query::*;
    pub use waltz_protocol::search::*;
}

/// Frames, the handshake and all messages.
pub mod wire {
    pub use waltz_protocol::wire::*;
}

//! Deterministic simulation of whole clusters. Runs the production node, client and bank code in one thread, with
//! faults drawn from a seed.
//!
//! ```text
//!  plan (from the seed) ─▶ chaos ─▶ links, disks, clocks, crashes
//!                                       │
//!  workload ─▶ client ───────▶ nodes ─▶ journals ─▶ history ─┐
//!      └─▶ operations, witness ──────────────────────────────┴─▶ checks
//! ```
//!
//! A run has two phases. During the fault phase (the "storm"), nothing may be lost. Afterwards, every started operation
//! must complete. [`checks`] has a file for each invariant ("promise"), and [`shrink`] minimizes a failing run.

#[cfg(not(madsim))]
compile_error!(
    "the simulator needs `--cfg madsim`, which .cargo/config.toml sets: unset RUSTFLAGS, which \
     replaces it"
);

mod archive;
mod archiving;
mod auditor;
mod calm;
mod chaos;
pub mod checks;
mod cluster;
mod coordinator;
mod copies;
mod copying;
mod databases;
mod disasters;
mod disk_log;
mod entities;
mod history;
mod imports;
mod jobs;
mod kafka;
mod opening;
mod operations;
mod operator;
mod peaks;
mod plan;
pub mod planted;
mod proofs;
mod record;
mod recordings;
mod remains;
mod replicas;
mod request_names;
mod restores;
mod reused_names;
mod run;
mod scribe;
mod shards;
pub mod shrink;
mod sick;
mod story;
mod sweep;
mod terminal;
#[cfg(test)]
mod testing;
mod witness;
mod workloads;

pub use archive::ArchiveUse;
pub use calm::Calm;
pub use entities::EntityCoverage;
pub use operations::Doubts;
pub use operator::is_one_of_two_voters;
pub use plan::{FaultKind, Overrides, Plan, Shape, Size, Strength, listing};
pub use proofs::{Proof, SHORT_SEARCH, SeedProof, parse_proofs, with_first_seeds};
pub use restores::Case;
pub use run::{Outcome, Request, Summary, pinned_traces, run, run_cached};
pub use sweep::{assert_all_hold, sweep};
pub use workloads::WorkloadKind;

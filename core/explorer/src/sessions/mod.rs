//! Simulation of the replication protocol: a manually stepped [cluster], an [oracle] that checks safety, and two ways
//! to drive them. [Random runs](mod@run) are long. They reorder messages and syncs, lose connections, nodes and
//! servers, and check that the newest session makes progress after the faults stop. The [exhaustive](exhaustive) search
//! tries every order of events near an initial state.

mod actions;
mod attention;
mod cluster;
mod event;
mod exhaustive;
mod faults;
mod lapse;
mod oracle;
mod outages;
mod run;
mod script;
mod shared;
#[cfg(test)]
mod tests;
mod wear;

use std::collections::BTreeMap;

pub use exhaustive::{Counterexample, Exploration, Start};
use run::Run;
use waltz_protocol::planted::Planted;
#[cfg(test)]
pub(crate) use {cluster::Cluster, event::Event, script::play};

use super::Violation;
use super::explore::explore;

/// One run.
pub(super) fn run(seed: u64, planted: Planted) -> Result<(), Violation> {
    explore(seed, &mut Run::new(seed, planted))
}

/// All that happens in a run of sessions, and how often each kind of thing does.
pub fn sessions_story(seed: u64) -> (Vec<String>, BTreeMap<&'static str, u64>) {
    let mut run = Run::told(seed);
    let broken = explore(seed, &mut run).err().map(|violation| violation.to_string());
    (run.story.into_iter().flatten().chain(broken).collect(), run.tally)
}

/// Plays the commands of a transcript (see `script.rs`) on a new cluster with this many replicas, and returns their
/// effects.
///
/// # Panics
/// If a command is unknown, or an assertion of a session or a replica fails.
pub fn play_sessions<'a>(
    replicas: u32,
    planted: Planted,
    commands: impl Iterator<Item = &'a str>,
) -> Vec<String> {
    let mut cluster = cluster::Cluster::new(replicas, planted);
    commands.flat_map(|command| script::play(&mut cluster, command)).collect()
}

//! Kills one node after the other, without warning, and starts each again.

use std::time::Duration;

use anyhow::Context;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use waltz_client::Client;
use waltz_client::operator::NodeId;
use waltz_core::time::Random;

use crate::cluster::LocalCluster;
use crate::trial::{Kill, Pauses};

const SHORTEST_ABSENCE: Duration = Duration::from_millis(50);
const LONGEST_ABSENCE: Duration = Duration::from_millis(800);
/// How long it may take until a node says that it coordinates.
const ELECTION: Duration = Duration::from_millis(500);

/// What a node is away at most and takes to start, on a busy machine.
const RETURN: Duration = Duration::from_secs(2);

/// How long it takes from one kill to the next, if nodes are killed this often.
pub(super) fn cycle(every: Duration) -> Duration {
    if every.is_zero() { every } else { every.max(RETURN) }
}

/// The order of kills; every round has each node once: first whoever coordinates then, and the others in an
/// order drawn from the seed.
#[derive(Debug)]
pub(super) struct Kills {
    every: Duration,
    random: Random,
    nodes: usize,
    round: Vec<usize>,
    /// Those that were killed, and whether they coordinated.
    killed: Vec<(u32, bool)>,
}

impl Kills {
    /// Kills among so many nodes.
    pub(super) fn new(every: Duration, seed: u64, nodes: usize) -> Self {
        Self { every, random: Random::new(seed), nodes, round: Vec::new(), killed: Vec::new() }
    }

    /// Kills until told to stop. All nodes are up when it returns. The client is asked who coordinates.
    pub(super) async fn run(
        &mut self,
        cluster: &mut LocalCluster,
        client: &Client,
        pauses: &Pauses,
        mut stopped: oneshot::Receiver<()>,
    ) -> anyhow::Result<()> {
        if self.every.is_zero() {
            // Only a dropped sender ends it.
            let _ = stopped.await;
            return Ok(());
        }
        let mut due = interval_at(Instant::now() + self.every, self.every);
        due.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = &mut stopped => return Ok(()),
                _ = due.tick() => {}
            }
            let coordinator = coordinator(client).await?.map(|node| node.0 as usize - 1);
            let node = self.next(coordinator);
            pauses.begin();
            cluster.kill(node).await?;
            self.killed.push((node as u32 + 1, coordinator == Some(node)));
            let longest = LONGEST_ABSENCE.min(self.every / 2).max(SHORTEST_ABSENCE);
            let absence = self.random.between(SHORTEST_ABSENCE, longest);
            tokio::time::sleep(absence).await;
            cluster.restart(node).await?;
        }
    }

    /// The kills, and the longest operation after each. A kill that came after the last operation is left out, as no
    /// operation has survived it.
    pub(super) fn told(&self, pauses: &Pauses) -> Vec<Kill> {
        let killed = self.killed.iter().zip(pauses.longest());
        let killed = killed.filter(|(_, longest)| !longest.is_zero());
        let told = killed.map(|(&(node, coordinated), longest)| {
            let longest_pause_ms = longest.as_secs_f64() * 1000.0;
            Kill { node, coordinated, longest_pause_ms }
        });
        told.collect()
    }

    fn next(&mut self, coordinator: Option<usize>) -> usize {
        if self.round.is_empty() {
            self.round = (0..self.nodes).collect();
            if let Some(index) = self.round.iter().position(|node| Some(*node) == coordinator) {
                return self.round.swap_remove(index);
            }
        }
        let index = self.random.bits() % self.round.len() as u64;
        self.round.swap_remove(index as usize)
    }
}

/// The node that coordinates the cluster: it says so itself, and nobody else is waited for.
async fn coordinator(client: &Client) -> anyhow::Result<Option<NodeId>> {
    let view = client.cluster().await.context("could not list the cluster's nodes")?;
    let mut asked = JoinSet::new();
    for node in view.nodes.into_iter().filter(|node| node.live) {
        let client = client.clone();
        asked.spawn(async move { client.inspect(Some(node.node)).await });
    }
    let found = async {
        while let Some(told) = asked.join_next().await {
            if let Ok(Ok(told)) = told
                && told.controller.is_some()
            {
                return told.controller;
            }
        }
        None
    };
    Ok(tokio::time::timeout(ELECTION, found).await.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_after_the_last_operation_is_not_reported_as_survived() {
        let mut kills = Kills::new(Duration::ZERO, 7, 3);
        let pauses = Pauses::default();
        kills.killed = vec![(1, true), (3, false)];
        pauses.begin();
        pauses.record(Duration::from_secs(1));
        pauses.begin();
        let survived = Kill { node: 1, coordinated: true, longest_pause_ms: 1000.0 };
        assert_eq!(kills.told(&pauses), [survived]);
    }

    #[test]
    fn every_round_kills_each_node_once_and_a_seed_repeats_it() {
        let order = |seed| {
            let mut kills = Kills::new(Duration::ZERO, seed, 3);
            (0..9).map(|_| kills.next(Some(1))).collect::<Vec<_>>()
        };
        for round in order(7).chunks(3) {
            let mut round = round.to_vec();
            assert_eq!(round[0], 1, "who coordinates is the first");
            round.sort_unstable();
            assert_eq!(round, [0, 1, 2]);
        }
        assert_eq!(order(7), order(7));
    }
}

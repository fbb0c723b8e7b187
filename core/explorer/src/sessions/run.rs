//! Drives one randomized run of the replication simulation, from setup to the final checks.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use waltz_leader::sequencer::SequencerConfig;
use waltz_protocol::id::{Member, NodeId};
use waltz_protocol::planted::Planted;
use waltz_protocol::time::Random;
use waltz_replica::storage::StorageConfig;

use super::actions::{Action, WEIGHTS, usual};
use super::attention::{Attention, Turn};
use super::cluster::Cluster;
use super::event::Event;
use super::faults::Trouble;
use super::lapse::Lapse;
use super::oracle::Oracle;
use crate::draw::Draw;
use crate::explore::{Broken, Explore};

const STEPS: usize = 400;

/// One run.
pub(super) struct Run {
    pub(super) steps: usize,
    pub(super) cluster: Cluster,
    pub(super) oracle: Oracle,
    pub(super) random: Random,
    pub(super) weights: Vec<(Action, u64)>,
    pub(super) epoch: u64,
    pub(super) asked: u64,
    /// What has the attention, and what will have it next.
    pub(super) attention: Option<Attention>,
    pub(super) agenda: VecDeque<Turn>,
    /// What goes wrong more than usual, and the node that suffers from it.
    pub(super) trouble: Trouble,
    pub(super) troubled: NodeId,
    pub(super) lapse: Lapse,
    /// Whether a replica was told to trim what its session did not say.
    pub(super) has_trimmed: bool,
    /// Whether servers offer what is not in their logs.
    pub(super) lies: bool,
    pub(super) tally: BTreeMap<&'static str, u64>,
    /// What happened, for people; kept only when it will be read.
    pub(super) story: Option<Vec<String>>,
}

impl Explore for Run {
    fn whole(&mut self) -> Result<(), Broken> {
        while self.steps < STEPS {
            self.step()?;
            self.steps += 1;
        }
        self.heal()
    }

    fn steps(&self) -> usize {
        self.steps
    }
}

impl Run {
    pub(super) fn new(seed: u64, planted: Planted) -> Self {
        let mut random = Random::new(seed);
        let size = if random.bits().is_multiple_of(5) { 5 } else { 3 };
        let spares = (random.bits() % 3) as u32;
        let mut cluster = Cluster::with_spares(size, spares, planted);
        for rig in cluster.nodes.values_mut() {
            rig.config = StorageConfig::default();
            rig.restart();
        }
        let mut pick = |of: [usize; 3]| of[(random.bits() % 3) as usize];
        cluster.config = SequencerConfig {
            window_bytes: pick([100, 600, 4 << 20]),
            learner_lag: pick([0, 3, 1024]) as u64,
            keep_bytes: pick([0, 400, 4 << 20]),
            run_bytes: pick([100, 300, 1 << 20]),
            ..cluster.config
        };
        let mut oracle = Oracle::new(&cluster);
        oracle.excuse(["input/output error", "be read here"]);
        let node = NodeId(1 + (random.bits() % u64::from(size)) as u32);
        let trouble = Trouble::DRAWN[(random.bits() % 8) as usize];
        let lapse = Lapse::DRAWN[random.below(Lapse::DRAWN.len())];
        let lies = trouble == Trouble::Corruption || random.bits().is_multiple_of(3);
        // Every run has its own weather: what is rare in one is common in another.
        let weights = WEIGHTS.into_iter().filter(|(action, _)| trouble.allows(*action));
        let mut weighted = |(action, weight): (Action, u64)| {
            let often = [usual(action), 1, 3][(random.bits() % 3) as usize] as u64;
            (action, weight * often * trouble.favours(action))
        };
        let mut weights: Vec<_> = weights.map(&mut weighted).collect();
        // Most runs kill no server together with its node.
        let kills = random.bits().is_multiple_of(4);
        weights.retain(|(action, _)| kills || *action != Action::Kill);
        weights.retain(|(action, _)| lapse != Lapse::Any || *action != Action::Prepare);
        Self {
            steps: 0,
            cluster,
            oracle,
            random,
            weights,
            epoch: 0,
            asked: 0,
            attention: None,
            agenda: VecDeque::new(),
            trouble,
            troubled: node,
            lapse,
            has_trimmed: false,
            lies,
            tally: BTreeMap::new(),
            story: None,
        }
    }

    /// A run that is written down.
    pub(super) fn told(seed: u64) -> Self {
        Self { story: Some(Vec::new()), ..Self::new(seed, Planted::NONE) }
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.random.below(bound)
    }

    pub(super) fn one_of<T: Copy>(&mut self, options: &[T]) -> Option<T> {
        self.random.one_of(options)
    }

    /// Does one thing and checks what came of it.
    fn step(&mut self) -> Result<(), Broken> {
        let action = match self.attended() {
            Some(action) => action,
            None => loop {
                let action = self.action();
                if self.act(action).is_some() {
                    break action;
                }
            },
        };
        if let Some(story) = &mut self.story {
            story.push(format!("> {action:?}"));
        }
        self.check()
    }

    fn check(&mut self) -> Result<(), Broken> {
        let checked = self.oracle.check(&self.cluster);
        let events = std::mem::take(&mut self.cluster.events);
        events.iter().for_each(|event| event.count(&mut self.tally));
        if let Some(story) = &mut self.story {
            story.extend(events.iter().map(Event::text));
        }
        checked
    }

    /// All is well again: the newest session is open, everybody joins it, and it commits.
    fn heal(&mut self) -> Result<(), Broken> {
        self.attention = None;
        self.agenda = VecDeque::new();
        self.recover()?;
        // What a session did not trim itself it may miss, until a newer one knows.
        if self.has_trimmed || !self.cluster.sessions.contains_key(&self.epoch) {
            self.epoch += 1;
            self.cluster.open(self.epoch, NodeId(1));
            self.recover()?;
        }
        self.check_even()?;
        self.cluster.append(self.epoch, 1);
        self.recover()?;
        self.check_even()?;
        self.wear()
    }

    /// Everybody is in the newest session and knows all of it to be committed.
    fn check_even(&self) -> Result<(), Broken> {
        let Some(sequencer) = self.cluster.sessions.get(&self.epoch) else {
            return Err("the newest session is over, though nothing fails".to_owned());
        };
        let set = &sequencer.set().replicas;
        let joined = |member: &Member| {
            sequencer.replicas().iter().any(|r| r.node == member.node && r.has_joined())
        };
        let intact: Vec<_> = set.0.iter().filter(|member| !self.oracle.is_lost(**member)).collect();
        if !sequencer.is_open() || !intact.iter().all(|member| joined(member)) {
            return Err(format!("not all joined the newest session: {:?}", sequencer.replicas()));
        }
        let committed = sequencer.committed();
        let sequenced = sequencer.sequenced();
        if committed != sequenced {
            return Err(format!("{sequenced} was sequenced and {committed} is committed"));
        }
        for Member { node, .. } in intact {
            let rig = &self.cluster.nodes[node];
            let replica = rig.replica().ok_or("a replica is missing")?;
            if (replica.last(), replica.low_water()) != (committed, committed) {
                let last = replica.last();
                let low_water = replica.low_water();
                return Err(format!("{node} ends at {last}, knows {low_water} of {committed}"));
            }
        }
        Ok(())
    }

    /// Everybody is connected, and all that waits, a rest included, comes to its end.
    pub(super) fn recover(&mut self) -> Result<(), Broken> {
        let nodes = self.nodes();
        for _ in 0..6 {
            for epoch in self.cluster.sessions.keys().copied().collect::<Vec<_>>() {
                // All replicas of the first set may have been emptied.
                let set = self.oracle.set();
                self.cluster.with(epoch, |sequencer, outputs| sequencer.on_newer_set(set, outputs));
                for node in &nodes {
                    if self.cluster.sessions.contains_key(&epoch)
                        && !self.cluster.is_linked(epoch, *node)
                    {
                        self.cluster.link(epoch, *node);
                    }
                }
            }
            if !self.cluster.settle(&nodes) {
                return Err("messages go round for ever".to_owned());
            }
            for _ in 0..20 {
                nodes.iter().for_each(|node| self.cluster.wake(*node));
                if !self.cluster.settle(&nodes) {
                    return Err("messages go round for ever".to_owned());
                }
            }
            self.check()?;
            self.cluster.wait(Duration::from_millis(600));
        }
        self.check()
    }
}

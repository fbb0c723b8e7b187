//! Randomized crash-recovery simulation of the journal. It writes and syncs batches, rotates and releases segments, and
//! injects process crashes and power loss during writes and during recovery.
//!
//! Checked properties: recovery returns entries unchanged and in order. It returns every durable entry, and none that
//! was released, truncated or left over from another incarnation. It reports no damage where there is none. Some runs
//! reuse released segment files without zeroing them, which a correct runtime never does. A torn write may then look
//! like damage, but the stale bytes must still be ignored.

mod file;
mod model;
mod world;

use waltz_protocol::planted::Planted;
use waltz_protocol::time::Random;
use world::World;

use super::Violation;
use super::draw::Draw;
use super::explore::{Broken, Explore, explore};

/// The most lives of a run, and the most things that happen in one.
const LIVES: usize = 8;
const STEPS: usize = 40;

/// Something that can happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    /// A batch is written.
    Write,
    /// What was written becomes durable.
    Sync,
    /// The oldest segments are given up.
    Release,
}

const WEIGHTS: [(Action, u64); 3] = [(Action::Write, 8), (Action::Sync, 4), (Action::Release, 1)];

/// One run.
pub(super) fn run(seed: u64, planted: Planted) -> Result<(), Violation> {
    explore(seed, &mut Run::new(seed, planted))
}

struct Run {
    random: Random,
    weights: Vec<(Action, u64)>,
    world: World,
    steps: usize,
}

impl Run {
    fn new(seed: u64, planted: Planted) -> Self {
        let mut random = Random::new(seed);
        let weights = random.weather(&WEIGHTS, |action| action == Action::Write);
        let recycles = random.chance(2);
        let world = World::new(Random::new(random.bits()), recycles, planted);
        Self { random, weights, world, steps: 0 }
    }
}

impl Explore for Run {
    fn whole(&mut self) -> Result<(), Broken> {
        for _ in 0..1 + self.random.below(LIVES) {
            if !self.world.open()? {
                return Ok(());
            }
            for _ in 0..self.random.below(STEPS) {
                match self.random.weighted(&self.weights) {
                    Action::Write => self.world.write(),
                    Action::Sync => self.world.sync(),
                    Action::Release => self.world.release(),
                }
                self.steps += 1;
            }
            self.world.crash(self.random.chance(2));
        }
        self.world.open().map(|_| ())
    }

    fn steps(&self) -> usize {
        self.steps
    }
}

//! Randomized simulation of mounts (client attachments to a partition), with random credits, commits, reads and quorum
//! rounds. A [model](world) knows which messages each client may receive at any time, and must have received by the
//! end.
//!
//! Checked properties: a feed has no gaps or duplicates, respects flow-control credit and contains only committed
//! records; a mount becomes ready once, after a quorum round that started after the mount request, and after its
//! client's earlier appends are decided and delivered; only a client's newest mount may append, once it is ready; a
//! conflict is reported once, when its cause is committed; work in flight is bounded; trimmed records come from the
//! archive if it contains them, and otherwise the mount is closed. After the faults stop, every client has received all
//! of its records and responses.

mod check;
mod step;
mod world;

use step::{Step, WEIGHTS};
use waltz_protocol::planted::Planted;
use waltz_protocol::time::Random;
use world::World;

use super::Violation;
use super::draw::Draw;
use super::explore::{Broken, Explore, explore};

/// The most things that happen in a run.
const STEPS: usize = 120;

/// One run.
pub(super) fn run(seed: u64, planted: Planted) -> Result<(), Violation> {
    explore(seed, &mut Run::new(seed, planted))
}

struct Run {
    random: Random,
    weights: Vec<(Step, u64)>,
    world: World,
    steps: usize,
}

impl Run {
    fn new(seed: u64, planted: Planted) -> Self {
        let mut random = Random::new(seed);
        let weights = random.weather(&WEIGHTS, Step::must);
        let committed = random.below(20) as u64;
        let has_archive = random.below(2) == 0;
        Self { weights, world: World::new(committed, has_archive, planted), steps: 0, random }
    }
}

impl Explore for Run {
    fn whole(&mut self) -> Result<(), Broken> {
        for _ in 0..1 + self.random.below(STEPS) {
            let step = self.random.weighted(&self.weights).drawn(&mut self.random);
            self.world.step(step)?;
            self.steps += 1;
        }
        self.world.settle()
    }

    fn steps(&self) -> usize {
        self.steps
    }
}

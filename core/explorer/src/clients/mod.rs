//! Randomized simulation of the client's state machine against a [mock cluster](server). Connections break, servers
//! fail over and lose uncommitted records, requests are refused or conflict, responses are lost, applying fails, and
//! calls are cancelled.
//!
//! Checked properties: the application receives each transaction once and in order, and again only after it failed to
//! apply it; a call is computed at the applied mark; each call completes once. After the faults stop, every call has
//! completed: as committed if and only if it is in the log, and as in doubt only if it was cancelled. No ReqId is in
//! the log twice. Resolving an attempt in doubt gives a result that agrees with the log. A context that ends with a
//! refusal has seen all that was committed before its call.

mod server;
mod world;

use waltz_core_client::ClientInput;
use waltz_protocol::planted::Planted;
use waltz_protocol::time::Random;
use world::World;

use super::Violation;
use super::draw::Draw;
use super::explore::{Broken, Explore, explore};

/// The most calls of a run, and the most things that happen between two of them.
const CALLS: usize = 40;
const BETWEEN: usize = 30;

/// One run.
pub(super) fn run(seed: u64, planted: Planted) -> Result<(), Violation> {
    explore(seed, &mut Run::new(seed, planted))
}

struct Run {
    calls: usize,
    between: usize,
    world: World,
}

impl Run {
    fn new(seed: u64, planted: Planted) -> Self {
        let mut random = Random::new(seed);
        let calls = 1 + random.below(CALLS);
        let between = 1 + random.below(BETWEEN);
        Self { calls, between, world: World::new(seed, random, planted) }
    }
}

impl Explore for Run {
    fn whole(&mut self) -> Result<(), Broken> {
        self.world.step(ClientInput::EndOfTurn);
        self.world.get_under_way()?;
        for n in 0..self.calls {
            self.world.call(n as u64);
            for _ in 0..self.between {
                self.world.tick();
            }
        }
        self.world.settle()?;
        self.world.check()
    }

    fn steps(&self) -> usize {
        self.world.steps
    }
}

//! Randomized simulation of a partition server's conflict detection. Appends race each other, clients compute on stale
//! marks, and servers crash so that their successors rebuild the lock table from the log. The result of each append is
//! compared with a [scan](scan) of the whole log.
//!
//! Checked properties: no record in the log checks a lock that changed after the mark it was computed at; a refusal
//! names the newest conflict, which is exact inside the lock window and flagged as a possible false positive below it;
//! a new server decides as its predecessor would, also before its table is complete; one client's appends are decided
//! in order; a conflict is reported only once its cause is committed; a feed has no gaps and only committed records.
//! After the faults stop, every append is decided and its client notified.

mod client;
mod oracle;
mod scan;
mod world;

use waltz_leader::locks::LockWindow;
use waltz_leader::locks::testing::Locks;
use waltz_protocol::id::ClientId;
use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::planted::Planted;
use waltz_protocol::time::Random;
use world::World;

use super::Violation;
use super::draw::Draw;
use super::explore::{Broken, Explore, explore};

const STEPS: usize = 400;
/// How many locks there are.
const LOCKS: usize = 8;

/// Something that can happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    /// A client appends.
    Append,
    /// What was appended is sent.
    EndTurn,
    /// A request arrives at the disk's node.
    Request,
    /// An answer arrives at the server.
    Answer,
    /// Entries become durable.
    Sync,
    /// A read of the disk ends.
    Read,
    /// A client mounts, for the first time or once more.
    Mount,
    /// A client takes more of its feed.
    Credit,
    /// All goes well for a while.
    Settle,
    /// Time passes.
    Wait,
    /// The server is lost, and perhaps what its node had not made durable.
    FailOver,
    /// A client appends more records than a new server reads before it serves.
    Grow,
    /// The server is lost, and clients can append again before the new lock table is complete.
    TakeOver,
}

const WEIGHTS: [(Action, u64); 13] = [
    (Action::Append, 40),
    (Action::EndTurn, 20),
    (Action::Request, 20),
    (Action::Answer, 20),
    (Action::Sync, 20),
    (Action::Read, 6),
    (Action::Mount, 6),
    (Action::Credit, 6),
    (Action::Settle, 10),
    (Action::Wait, 2),
    (Action::FailOver, 1),
    (Action::Grow, 1),
    (Action::TakeOver, 2),
];

/// One run.
pub(super) fn run(seed: u64, planted: Planted) -> Result<(), Violation> {
    explore(seed, &mut Run::new(seed, planted))
}

struct Run {
    random: Random,
    weights: Vec<(Action, u64)>,
    /// How far back the marks go that clients compute at.
    lag: usize,
    world: World,
    steps: usize,
}

impl Run {
    fn new(seed: u64, planted: Planted) -> Self {
        let mut random = Random::new(seed);
        let weights = random.weather(&WEIGHTS, |action| {
            !matches!(
                action,
                Action::Wait | Action::FailOver | Action::Credit | Action::Grow | Action::TakeOver
            )
        });
        let scale = [1, 4][random.below(2)];
        let records = 1 + random.below(30 * scale) as u64;
        let window = LockWindow { records, locks: random.below(40 * scale) };
        let lag = 1 + random.below(20 * scale);
        let world = World::new(window, random.bits(), planted);
        Self { random, weights, lag, world, steps: 0 }
    }

    fn act(&mut self) -> Result<(), Broken> {
        let clients: Vec<_> = self.world.clients.keys().copied().collect();
        let client = clients[self.random.below(clients.len())];
        match self.random.weighted(&self.weights) {
            Action::Append => {
                let locks = self.locks(client);
                self.world.append(client, locks)
            }
            Action::EndTurn => self.world.end_turn(),
            Action::Request => {
                self.world.deliver_request();
                Ok(())
            }
            Action::Answer => self.world.deliver_answer().map(|_| ()),
            Action::Sync => self.world.sync(1 + self.random.below(4)).map(|_| ()),
            Action::Read => {
                self.world.finish_read();
                Ok(())
            }
            Action::Mount => {
                // Who is mounted mounts once more only now and then.
                let again = self.random.chance(8);
                match again || !self.world.clients[&client].is_mounted() {
                    true => self.world.mount(client, [100, 1 << 20][self.random.below(2)]),
                    false => Ok(()),
                }
            }
            Action::Credit => self.world.credit(client, 1 + self.random.below(300) as u32),
            Action::Settle => self.world.drain(),
            Action::Wait => self.world.wait(),
            Action::FailOver => {
                let arriving = self.random.below(4);
                let with_node = self.random.chance(2);
                self.world.fail_over(arriving, with_node)
            }
            Action::Grow => {
                for _ in 0..20 {
                    // Most of these locks are never checked, so that a check can pass over many records.
                    let lock = LockId(self.random.below(8 * LOCKS) as u64);
                    let locks = vec![(LockKind::Append, lock)];
                    self.world.append(client, Locks { computed_at: 0, locks })?;
                }
                self.world.drain()
            }
            Action::TakeOver => self.world.take_over(),
        }
    }

    /// Locks of a record, computed at something that its client was fed.
    fn locks(&mut self, client: ClientId) -> Locks {
        let fed = self.world.clients[&client].fed.count();
        let computed_at = fed.saturating_sub(self.random.below(self.lag) as u64);
        let mut locks = Vec::new();
        for (kind, most) in LockKind::ALL.into_iter().zip([1, 2, 1]) {
            for _ in 0..self.random.below(most + 1) {
                locks.push((kind, LockId(self.random.below(LOCKS) as u64)));
            }
        }
        Locks { computed_at, locks }
    }

    /// Nothing fails any more: all that was appended is decided, and everybody knows.
    fn settle(&mut self) -> Result<(), Broken> {
        for _ in 0..1_000 {
            for client in self.world.clients.keys().copied().collect::<Vec<_>>() {
                match self.world.clients[&client].is_mounted() {
                    true => self.world.credit(client, 1 << 20)?,
                    false => self.world.mount(client, 1 << 20)?,
                }
            }
            self.world.drain()?;
            let committed = self.world.oracle.committed();
            let mut clients = self.world.clients.values();
            if clients.all(|it| it.is_ready && it.fed == committed)
                && self.world.oracle.is_content()
            {
                return Ok(());
            }
            self.world.wait()?;
        }
        Err(format!("it does not end: {:?}, {:?}", self.world.clients, self.world.oracle))
    }
}

impl Explore for Run {
    fn whole(&mut self) -> Result<(), Broken> {
        self.world.begin()?;
        while self.steps < STEPS {
            self.act()?;
            self.steps += 1;
        }
        self.settle()
    }

    fn steps(&self) -> usize {
        self.steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The runs go somewhere: they commit, and servers refuse.
    #[test]
    fn the_runs_reach_what_they_are_for() {
        let mut committed = 0;
        let mut exact = 0;
        let mut false_positives = 0;
        for seed in 0..50 {
            let mut run = Run::new(seed, Planted::NONE);
            explore(seed, &mut run).expect("nothing is broken");
            committed += run.world.oracle.committed().count();
            let refused = run.world.oracle.refused_so_far();
            exact += refused.0;
            false_positives += refused.1;
        }
        let reached = [committed, exact, false_positives];
        assert!(reached.iter().all(|count| *count > 50), "{reached:?}");
    }
}

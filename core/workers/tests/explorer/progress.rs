//! The rule of progress: once faults have ended and the leases of dead processes have passed, a due job never stands
//! still. While there is one, some job is being worked on, or takes a step within one retry delay and a few round trips.
//! Attempts are limited, so every due job finishes or is parked.
//!
//! The bound is below a lease and far below a feed's rest, so a job can't meet it by waiting for either.

use std::time::Duration;

use waltz_protocol::time::Time;

use crate::oracle::Kind;
use crate::world::{LEASE, World};

/// The longest backoff, with its jitter.
const RETRY_DELAY: Duration = Duration::from_millis(250);
const ROUND_TRIPS: u32 = 6;
const LONGEST_ROUND_TRIP: Duration = Duration::from_millis(16);
/// A roll call and an eviction take one lease. Polls delay each of them.
const EVICTION_TIME: Duration = LEASE.saturating_mul(2);

#[derive(Debug)]
pub(crate) struct Progress {
    steps: usize,
    moved_at: Time,
}

impl Progress {
    pub(crate) fn new(world: &World) -> Self {
        Self { steps: 0, moved_at: world.now }
    }

    pub(crate) fn check(&mut self, world: &World) {
        let jobs = &world.oracle.jobs;
        let is_due = |number: &usize| match jobs[*number].kind {
            Kind::Timer { deadline } => deadline <= world.date(),
            Kind::Event | Kind::Message { .. } => true,
        };
        let due = world.oracle.unfinished().find(is_due);
        let started = jobs.iter().map(|it| it.runs as usize + usize::from(it.is_delivered));
        let steps = started.sum::<usize>() + jobs.len() - world.oracle.unfinished().count();
        let has_moved = std::mem::replace(&mut self.steps, steps) != steps;
        let is_disturbed =
            world.faults_end_at > Time::ZERO && world.now < world.faults_end_at + EVICTION_TIME;
        let Some(number) = due.filter(|_| !has_moved && !is_disturbed && !world.is_working())
        else {
            self.moved_at = world.now;
            return;
        };
        let longest = RETRY_DELAY + ROUND_TRIPS * LONGEST_ROUND_TRIP;
        assert!(world.now.since(self.moved_at) <= longest, "job {number} stands still");
    }
}

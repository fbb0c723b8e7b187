//! Takes the processes of a test down and brings them back, in a seeded random order.

use std::time::Duration;

use tokio::time::Instant;
use waltz_core::time::Random;

use super::Parts;

const SHORTEST_ABSENCE: Duration = Duration::from_millis(20);
const LONGEST_ABSENCE: Duration = Duration::from_millis(1500);

/// Takes processes down and brings them back, in a seeded random order.
#[derive(Debug)]
pub struct Bounces {
    random: Random,
    every: Duration,
    due: Instant,
    away: Vec<(Instant, usize)>,
    counts: Vec<u64>,
    /// Whose turn it still is before anybody is bounced once more.
    round: Vec<usize>,
    /// So many parts may be away at once.
    most_away: usize,
}

impl Bounces {
    /// Among so many parts, of which no more than these are away at once. A time of zero bounces none.
    pub fn new(seed: u64, every: Duration, parts: usize, most_away: usize) -> Self {
        let random = Random::new(seed);
        let due = Instant::now() + every;
        let away = Vec::new();
        let counts = vec![0; parts];
        let round = Vec::new();
        Self { random, every, due, away, counts, round, most_away }
    }

    /// How often each part was bounced.
    pub fn counts(&self) -> &[u64] {
        &self.counts
    }

    /// Whether every part was bounced, or none is to be.
    pub fn is_enough(&self) -> bool {
        self.every.is_zero() || self.counts.iter().all(|count| *count > 0)
    }

    /// Whether a part is away.
    pub fn is_away(&self, part: usize) -> bool {
        self.away.iter().any(|(_, away)| *away == part)
    }

    /// Does what is due.
    ///
    /// # Errors
    /// When a part can't be ended or started.
    pub async fn go_on(&mut self, parts: &mut Parts) -> anyhow::Result<()> {
        let now = Instant::now();
        while let Some(index) = self.away.iter().position(|(until, _)| *until <= now) {
            let (_, part) = self.away.swap_remove(index);
            parts.bring_back(part, &mut self.random).await?;
            if self.away.is_empty() {
                // It begins while all others are there.
                self.due = self.due.max(Instant::now() + self.every / 2);
            }
        }
        if now < self.due || self.every.is_zero() {
            return Ok(());
        }
        self.due = now + self.random.between(self.every / 2, self.every * 3 / 2);
        let part = self.next();
        let kindly = self.random.bits().is_multiple_of(3);
        if self.away.len() < self.most_away && !self.is_away(part) {
            self.round.retain(|waiting| *waiting != part);
            parts.take_away(part, kindly).await?;
            self.counts[part] += 1;
            let absence = self.random.between(SHORTEST_ABSENCE, LONGEST_ABSENCE);
            self.away.push((Instant::now() + absence, part));
        }
        Ok(())
    }

    fn next(&mut self) -> usize {
        if self.round.is_empty() {
            self.round = (0..self.counts.len()).collect();
        }
        let index = self.random.bits() % self.round.len() as u64;
        self.round[index as usize]
    }

    /// Brings everybody back.
    ///
    /// # Errors
    /// When a part can't be started.
    pub async fn end(&mut self, parts: &mut Parts) -> anyhow::Result<()> {
        for (_, part) in std::mem::take(&mut self.away) {
            parts.bring_back(part, &mut self.random).await?;
        }
        Ok(())
    }
}

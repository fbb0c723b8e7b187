//! Leader discovery: finds the node that hosts the coordinator.
//!
//! A node asks one address at a time: first the one it was redirected to, then the voters, then its configured seeds.
//! An address that times out is skipped, and the timeout grows in the next round. If no node in a whole round knows of
//! a coordinator, the quorum may be leaderless.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::net::Address;
use waltz_protocol::time::{Random, Time};

/// The pause after the first round in vain.
const SHORTEST: Duration = Duration::from_millis(20);

/// The longest pause between rounds.
const LONGEST: Duration = Duration::from_millis(500);

/// How long each has to answer in the first round; it doubles.
const FIRST_TIMEOUT: Duration = Duration::from_millis(400);

/// The longest that one has.
const MAX_TIMEOUT: Duration = Duration::from_millis(3200);

/// Whom a node asks for the coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Search {
    /// Where this node listens: it does not ask itself.
    own: Address,
    /// Whom it was configured to ask.
    seeds: Vec<Address>,
    /// Where the voters listen.
    members: Vec<Address>,
    /// Who is asked, or was found.
    target: Option<Address>,
    is_found: bool,
    /// Whom it was pointed to.
    hint: Option<Address>,
    /// Who was asked in vain in this round.
    asked: BTreeSet<Address>,
    /// Somebody in this round knew of a coordinator.
    is_led: bool,
    pause: Duration,
    /// How long each has to answer in this round.
    timeout: Duration,
    /// When the one that is asked is passed over.
    passes_at: Option<Time>,
    /// When the next round begins.
    resumes_at: Option<Time>,
}

/// What comes of a step of the search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Ask this one, again if it was asked before.
    Ask(Address),
    /// All were asked, and nobody knows of a coordinator.
    Leaderless,
    /// All were asked; some know of a coordinator that can't be reached from here.
    Wait,
}

impl Search {
    pub(super) fn new(own: Address, seeds: Vec<Address>) -> Self {
        Self {
            own,
            seeds,
            members: Vec::new(),
            target: None,
            is_found: false,
            hint: None,
            asked: BTreeSet::new(),
            is_led: false,
            pause: SHORTEST,
            timeout: FIRST_TIMEOUT,
            passes_at: None,
            resumes_at: None,
        }
    }

    /// Where the voters listen now.
    pub(super) fn set_members<'a>(&mut self, addresses: impl Iterator<Item = &'a Address>) {
        self.members = addresses.cloned().collect();
    }

    /// Who is asked, or was found.
    pub(super) fn target(&self) -> Option<&Address> {
        self.target.as_ref()
    }

    /// Whether somebody is asked now, and has time left to answer.
    pub(super) fn is_asking(&self) -> bool {
        self.passes_at.is_some()
    }

    /// The coordinator's address, once it was found.
    pub(super) fn found(&self) -> Option<&Address> {
        self.target.as_ref().filter(|_| self.is_found)
    }

    /// Everyone who is asked.
    pub(super) fn known(&self) -> BTreeSet<&Address> {
        let known = self.members.iter().chain(&self.seeds);
        known.filter(|address| **address != self.own).collect()
    }

    /// Begins a round.
    pub(super) fn begin(&mut self, now: Time, random: &mut Random) -> Step {
        self.asked.clear();
        self.is_led = false;
        self.resumes_at = None;
        self.next(now, random)
    }

    /// Begins a round with a node that probably coordinates, unless that node is being asked already.
    pub(super) fn redirect(
        &mut self,
        now: Time,
        random: &mut Random,
        address: Address,
    ) -> Option<Step> {
        if self.is_asking() && self.target.as_ref() == Some(&address) {
            return None;
        }
        self.hint = Some(address);
        Some(self.begin(now, random))
    }

    /// Whoever was asked coordinates.
    pub(super) fn on_found(&mut self) {
        self.is_found = true;
        self.pause = SHORTEST;
        self.timeout = FIRST_TIMEOUT;
        self.passes_at = None;
        self.resumes_at = None;
        self.asked.clear();
    }

    /// Whoever was asked has begun to answer, and gets the time to end.
    pub(super) fn on_answering(&mut self, now: Time) {
        if self.passes_at.is_some() {
            self.passes_at = Some(now + MAX_TIMEOUT);
        }
    }

    /// Who was asked can't be, or no more. One that was found gets a second chance: what ended may have
    /// been the connection alone.
    pub(super) fn on_lost(&mut self, now: Time, random: &mut Random) -> Option<Step> {
        if std::mem::take(&mut self.is_found) {
            self.passes_at = Some(now + self.timeout);
            return None;
        }
        self.pass_over(now, random)
    }

    /// Who was asked does not coordinate, and may know who does.
    pub(super) fn on_elsewhere(
        &mut self,
        now: Time,
        random: &mut Random,
        address: Option<Address>,
    ) -> Option<Step> {
        self.is_found = false;
        self.is_led |= address.is_some();
        self.hint = address.or(self.hint.take());
        self.pass_over(now, random)
    }

    /// Stops: this node coordinates.
    pub(super) fn stop(&mut self) {
        let own = self.own.clone();
        let seeds = std::mem::take(&mut self.seeds);
        let members = std::mem::take(&mut self.members);
        *self = Self { members, ..Self::new(own, seeds) };
    }

    /// When [`Self::on_timer`] wants to be called.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.resumes_at.into_iter().chain(self.passes_at).min()
    }

    /// Passes over who does not answer, and begins the next round, if it is time to.
    pub(super) fn on_timer(&mut self, now: Time, random: &mut Random) -> Option<Step> {
        if self.passes_at.take_if(|time| *time <= now).is_some() {
            return self.pass_over(now, random);
        }
        let is_due = self.resumes_at.is_some_and(|time| time <= now);
        is_due.then(|| self.begin(now, random))
    }

    fn pass_over(&mut self, now: Time, random: &mut Random) -> Option<Step> {
        if self.resumes_at.is_some() {
            return None;
        }
        self.asked.extend(self.target.clone());
        Some(self.next(now, random))
    }

    fn next(&mut self, now: Time, random: &mut Random) -> Step {
        let known = self.hint.iter().chain(&self.members).chain(&self.seeds);
        let mut left = known.filter(|one| **one != self.own && !self.asked.contains(*one));
        if let Some(address) = left.next().cloned() {
            self.hint.take_if(|hint| *hint == address);
            self.target = Some(address.clone());
            self.passes_at = Some(now + self.timeout);
            return Step::Ask(address);
        }
        self.passes_at = None;
        self.timeout = (self.timeout * 2).min(MAX_TIMEOUT);
        self.hint = None;
        self.resumes_at = Some(now + random.between(self.pause / 2, self.pause));
        self.pause = (self.pause * 2).min(LONGEST);
        if self.is_led { Step::Wait } else { Step::Leaderless }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Time {
        Time::ZERO + Duration::from_millis(ms)
    }

    fn ask(address: &str) -> Step {
        Step::Ask(Address(address.to_owned()))
    }

    #[test]
    fn who_does_not_answer_is_passed_over_and_has_longer_in_the_next_round() {
        let random = &mut Random::new(1);
        let seeds = ["a", "b"].map(|seed| Address(seed.to_owned())).to_vec();
        let mut search = Search::new(Address("own".to_owned()), seeds);
        assert_eq!(search.begin(at(0), random), ask("a"));
        assert_eq!((search.deadline(), search.on_timer(at(399), random)), (Some(at(400)), None));
        assert_eq!(search.on_timer(at(400), random), Some(ask("b")));
        assert_eq!(search.on_timer(at(800), random), Some(Step::Leaderless));
        assert_eq!(search.on_timer(at(820), random), Some(ask("a")));
        assert_eq!(search.deadline(), Some(at(1620)));
        search.on_found();
        assert_eq!(search.deadline(), None);
        assert_eq!(search.on_lost(at(5000), random), None, "perhaps only the connection ended");
        assert_eq!(search.on_timer(at(5400), random), Some(ask("b")));
    }
}

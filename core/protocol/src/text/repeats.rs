//! Suppresses repeated log lines: an event is reported once, and after that only as a periodic count.
//!
//! The first count follows after one minute, the next after two more, and so on up to an interval of one hour. An event
//! that does not recur within an interval is forgotten, so its next occurrence is reported as new.
//!
//! If there are too many distinct events, only hashes of the excess events are stored. Those events are suppressed for
//! an hour and not counted.
//!
//! ```
//! use std::time::Duration;
//! use waltz_protocol::text::repeats::{Repeated, Repeats};
//! use waltz_protocol::time::Time;
//!
//! let mut repeats = Repeats::default();
//! assert!(repeats.happened(Time::ZERO, "no answer"), "it is to be said");
//! assert!(!repeats.happened(Time::ZERO, "no answer"));
//! let minute = Duration::from_secs(60);
//! let told = repeats.due(Time::ZERO + minute);
//! assert_eq!(told, [Repeated { what: "no answer", times: 1, within: minute }]);
//! ```

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::time::Time;

/// After how long it is told first how often a thing has happened; the time doubles.
const FIRST: Duration = Duration::from_secs(60);
const LONGEST: Duration = Duration::from_secs(3600);

/// So many things are remembered.
const MOST: usize = 1000;
/// Of so many more it is remembered that they were said. Others are said each time: nothing new is ever
/// held back.
const MOST_OTHERS: usize = 100_000;

/// Tracks recent events, to suppress and count their repetitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Ord + Deserialize<'de>"))]
pub struct Repeats<T> {
    things: BTreeMap<T, Thing>,
    /// By their hashes: until when they are held back.
    others: BTreeMap<u64, Time>,
    /// When those of them were forgotten last that are held back no longer.
    cleared: Time,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Thing {
    /// How often it has happened since something was said of it last.
    times: u64,
    due: Time,
    within: Duration,
}

/// An event, and how often it recurred within an interval.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repeated<T> {
    /// The thing.
    pub what: T,
    /// How often it has happened since something was said of it last.
    pub times: u64,
    /// How long ago that was, about.
    pub within: Duration,
}

impl<T> Default for Repeats<T> {
    fn default() -> Self {
        Self { things: BTreeMap::new(), others: BTreeMap::new(), cleared: Time::ZERO }
    }
}

impl<T: Ord + Clone + Hash> Repeats<T> {
    /// A thing happens. Whether it is to be said; if not, it is counted.
    pub fn happened(&mut self, now: Time, what: T) -> bool {
        if let Some(thing) = self.things.get_mut(&what) {
            thing.times += 1;
            return false;
        }
        let hash = hash_of(&what);
        if self.others.get(&hash).is_some_and(|until| *until > now) {
            return false;
        }
        if self.things.len() < MOST {
            self.things.insert(what, Thing { times: 0, due: now + FIRST, within: FIRST });
            return true;
        }
        if self.cleared + FIRST <= now {
            self.others.retain(|_, until| *until > now);
            self.cleared = now;
        }
        if self.others.len() < MOST_OTHERS {
            self.others.insert(hash, now + LONGEST);
        }
        true
    }

    /// What is to be told now of things that have happened again. Whoever has no timer asks before it
    /// says that something [happened](Self::happened).
    pub fn due(&mut self, now: Time) -> Vec<Repeated<T>> {
        let mut told = Vec::new();
        self.things.retain(|what, thing| {
            if thing.due > now {
                return true;
            }
            let Thing { times, within, .. } = *thing;
            if times == 0 {
                return false;
            }
            told.push(Repeated { what: what.clone(), times, within });
            let within = (2 * within).min(LONGEST);
            *thing = Thing { times: 0, due: now + within, within };
            true
        });
        told
    }

    /// When something is due next, or forgotten.
    pub fn next_due(&self) -> Option<Time> {
        self.things.values().map(|thing| thing.due).min()
    }
}

fn hash_of(what: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_goes_on_is_told_less_and_less_often_and_every_time_is_counted() {
        let mut repeats = Repeats::default();
        let mut said = 0;
        let mut told = Vec::new();
        let mut counted = 0;
        let seconds = 6 * 3600;
        for second in 0..seconds {
            let now = Time::ZERO + Duration::from_secs(second);
            for repeated in repeats.due(now) {
                told.push(repeated.within.as_secs() / 60);
                counted += repeated.times;
            }
            said += u64::from(repeats.happened(now, "again"));
        }
        assert_eq!(said, 1);
        assert_eq!(told, [1, 2, 4, 8, 16, 32, 60, 60, 60, 60]);
        counted += repeats.things["again"].times;
        assert_eq!(said + counted, seconds);
    }

    #[test]
    fn what_has_ended_is_told_of_once_more_and_forgotten() {
        let mut repeats = Repeats::default();
        assert!(repeats.happened(Time::ZERO, 'a') && repeats.happened(Time::ZERO, 'b'));
        assert!(!repeats.happened(Time::ZERO, 'a'));
        let at = |minutes| Time::ZERO + minutes * FIRST;
        assert_eq!(repeats.next_due(), Some(at(1)));
        assert_eq!(repeats.due(at(1)), [Repeated { what: 'a', times: 1, within: FIRST }]);
        assert!(repeats.happened(at(1), 'b'), "it was forgotten");
        assert!(repeats.due(at(3)).is_empty());
        assert_eq!(repeats.next_due(), None);
    }

    #[test]
    fn very_many_things_are_held_back_for_an_hour_each() {
        let mut repeats = Repeats::default();
        let many = 5 * MOST;
        let mut said = |now| {
            repeats.due(now);
            (0..many).filter(|thing| repeats.happened(now, *thing)).count()
        };
        assert_eq!(said(Time::ZERO), many);
        for minutes in 0..60 {
            assert_eq!(said(Time::ZERO + minutes * FIRST), 0, "after {minutes} minutes");
        }
        assert_eq!(said(Time::ZERO + LONGEST), many - MOST, "the others were counted");
    }

    #[test]
    fn nothing_new_is_held_back_when_there_is_too_much() {
        let mut repeats = Repeats::default();
        let most = MOST + MOST_OTHERS;
        let mut said = |things: std::ops::Range<usize>| {
            things.filter(|thing| repeats.happened(Time::ZERO, *thing)).count()
        };
        assert_eq!((said(0..2 * most), said(0..2 * most)), (2 * most, most));
        assert_eq!((repeats.things.len(), repeats.others.len()), (MOST, MOST_OTHERS));
    }
}

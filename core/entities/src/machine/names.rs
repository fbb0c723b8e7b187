//! Keeps a request name from being committed twice.
//!
//! After a round has run, the log is searched for its names, up to an end that is at least the mark of its states. The
//! append checks the names' locks from that mark on, so an earlier attempt is found by one or the other. All rounds that
//! become ready during a search share the next one.
//!
//! A decision may derive its name from a state, so a repeat is a result like any other. The round runs again on states
//! that include the earlier attempt, and the repeat becomes final together with that run.

use waltz_protocol::id::Mark;

use super::{Basis, EntityMachine};
use crate::io::{Answer, Earlier, Effect, Name, RoundId, Searched};
use crate::planted::EntityBug;
use crate::round::{ByName, Next, Round, Step};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Searches {
    /// The rounds of the search in flight.
    running: Vec<RoundId>,
    waiting: Vec<RoundId>,
}

impl<E: Clone> EntityMachine<E> {
    /// Has the round wait for a search, if it has names that are not known to be absent.
    pub(super) fn search_names(&mut self, round: &Round<E>) -> Option<Next<E>> {
        if round.run.names == 0 {
            return None;
        }
        let absent = &round.view().absent_names;
        let names = round.calls.iter().filter_map(|id| self.calls.get(id)).flat_map(|it| &it.names);
        let unknown =
            Vec::from_iter(names.map(|it| it.lock).filter(|it| absent.get(*it).is_none()));
        (!unknown.is_empty()).then(|| {
            self.searches.waiting.push(round.id);
            Next::Search(Step::Searching(unknown))
        })
    }

    pub(super) fn start_search(&mut self) {
        let Searches { running, waiting } = &mut self.searches;
        if running.is_empty() && !waiting.is_empty() {
            std::mem::swap(running, waiting);
            let names = running.iter().flat_map(|id| match &self.rounds[id].step {
                Step::Searching(names) => names.iter().copied(),
                _ => unreachable!("a round does nothing else while it waits for a search"),
            });
            self.effects.push(Effect::Search(names.collect()));
        }
    }

    pub(super) fn on_searched(&mut self, Searched { end, names }: Searched<E>) {
        assert!(!self.searches.running.is_empty(), "a search ends once");
        let mut results = names.into_iter();
        for id in std::mem::take(&mut self.searches.running) {
            let mut round = self.rounds.remove(&id).expect("it waits for the search");
            let Step::Searching(locks) = std::mem::replace(&mut round.step, Step::Starting) else {
                unreachable!("a round does nothing else while it waits for a search")
            };
            let view = round.view.as_mut().expect("its decisions have run");
            let mut errors = ByName::new();
            // The log may have been replaced by a shorter one, and then the search says nothing about these states.
            let mut needed = end.is_some_and(|end| end < view.at).then_some(Mark::NONE);
            for lock in locks {
                match results.next().expect("a search reports each name") {
                    Ok(None) => view.absent_names.insert(lock, ()),
                    Ok(Some(earlier)) => {
                        needed = needed.max(end).max(Some(earlier.id.mark()));
                        round.earlier.insert(lock, earlier);
                    }
                    Err(error) => errors.insert(lock, error),
                }
            }
            round.end = round.end.or(end);
            self.fail_unsearched(&mut round, &errors);
            if let Some(needed) = needed {
                round.reload(needed);
            }
            self.advance(round);
        }
    }

    /// Fails the calls whose names could not be searched for.
    fn fail_unsearched(&mut self, round: &mut Round<E>, errors: &ByName<E>) {
        let is_hasty = self.has_bug(EntityBug::EntityRepeatsStale);
        let mut has_lost_writer = false;
        for id in &round.calls {
            let Some(pending) = self.calls.get(id) else { continue };
            let error = pending.names.iter().find_map(|name| errors.get(name.lock));
            let repeat = || repeat_of(&pending.names, &round.earlier).filter(|_| is_hasty);
            if let Some(answer) = error.cloned().map(Answer::Failed).or_else(repeat) {
                has_lost_writer |= pending.is_writer();
                self.answer(*id, answer, Basis::NoState);
            }
        }
        if has_lost_writer {
            round.restart();
        }
    }
}

/// Returns the answer to a decision with these names, if one of them has an earlier attempt.
pub(super) fn repeat_of<E>(names: &[Name], earlier: &ByName<Earlier>) -> Option<Answer<E>> {
    let (name, earlier) = names.iter().find_map(|name| Some((name, earlier.get(name.lock)?)))?;
    Some(match name.is_reused_after(earlier) {
        true => Answer::Reused(earlier.id),
        false => Answer::Repeated(earlier.clone()),
    })
}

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
use crate::io::{Answer, Earlier, Effect, Failure, Name, RoundId, Searched};
use crate::planted::EntityBug;
use crate::round::{ByName, Next, Round, Step};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Searches {
    /// The rounds of the search in flight, each with the number of its names. A round that no longer waits is `None`.
    running: Vec<(Option<RoundId>, usize)>,
    waiting: Vec<RoundId>,
    /// The rounds of the named calls that this step has answered.
    pub(super) forsaken: Vec<RoundId>,
}

impl<E: Failure> EntityMachine<E> {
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

    /// Lets a round go on without its search once a named call has left it. The search may be waiting for the archive, which
    /// the other calls on the round's entities don't need.
    pub(super) fn abandon_searches(&mut self) {
        while let Some(id) = self.searches.forsaken.pop() {
            if !self.rounds.get(&id).is_some_and(|it| matches!(it.step, Step::Searching(_))) {
                continue;
            }
            self.searches.waiting.retain(|other| *other != id);
            for (round, _) in &mut self.searches.running {
                round.take_if(|other| *other == id);
            }
            let round = self.rounds.remove(&id).expect("it was just found");
            self.advance(round);
        }
    }

    pub(super) fn start_search(&mut self) {
        let Searches { running, waiting, .. } = &mut self.searches;
        if !running.is_empty() || waiting.is_empty() {
            return;
        }
        let mut all = Vec::new();
        for id in waiting.drain(..) {
            let Step::Searching(names) = &self.rounds[&id].step else {
                unreachable!("a round does nothing else while it waits for a search")
            };
            running.push((Some(id), names.len()));
            all.extend(names);
        }
        self.effects.push(Effect::Search(all));
    }

    pub(super) fn on_searched(&mut self, Searched { end, names }: Searched<E>) {
        assert!(!self.searches.running.is_empty(), "a search ends once");
        let mut results = names.into_iter();
        for (id, count) in std::mem::take(&mut self.searches.running) {
            let Some(id) = id else {
                results.by_ref().take(count).for_each(drop);
                continue;
            };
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
            let is_writer = pending.is_writer();
            if let Some(error) = error {
                has_lost_writer |= self.fail_read(*id, error) && is_writer;
            } else if let Some(answer) = repeat() {
                has_lost_writer |= is_writer;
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

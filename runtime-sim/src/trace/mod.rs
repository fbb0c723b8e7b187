//! The trace of a simulation run: a running hash of all events in order, and optional human-readable notes.
//!
//! Two runs of one seed have equal hashes, in the same process or in different ones. A difference reveals
//! nondeterminism. Events are formatted only if notes are requested. Notes contain more than the hash covers, and never
//! affect it.

mod event;
mod hash;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use event::Event;
pub(crate) use event::name_of;
use hash::Hash;
use waltz_core::time::Time;
use waltz_trace_viewer::Notes;

#[derive(Debug)]
struct State {
    hash: Hash,
    events: u64,
    /// Kept only when asked for: a long run has millions of events.
    notes: Option<Notes>,
}

/// The recorder of one run; clones share it.
#[derive(Debug, Clone)]
pub struct Trace(Arc<Mutex<State>>);

impl Trace {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(State { hash: Hash::new(), events: 0, notes: None })))
    }

    /// From now on keeps notes, not only the hash.
    pub fn keep_notes(&self) {
        self.lock().notes = Some(Notes::default());
    }

    /// The notes kept so far; from now on none are.
    pub fn take_notes(&self) -> Option<Notes> {
        self.lock().notes.take()
    }

    /// Adds an event that happened at this moment of true time.
    pub fn record(&self, at: Time, event: Event<'_>) {
        let state = &mut *self.lock();
        state.hash.word(at.0);
        event.feed(&mut state.hash);
        state.events += 1;
        if let Some(notes) = &mut state.notes {
            event.note(at, notes);
        }
    }

    /// Tells readers more, if there are any. The hash does not cover it.
    pub fn note(&self, tell: impl FnOnce(&mut Notes)) {
        if let Some(notes) = &mut self.lock().notes {
            tell(notes);
        }
    }

    /// The hash of everything recorded so far.
    pub fn hash(&self) -> u64 {
        self.lock().hash.value()
    }

    /// How many events were recorded.
    pub fn events(&self) -> u64 {
        self.lock().events
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

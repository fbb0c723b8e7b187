//! Holds a run's trace, fault counts and recordings, so that they survive a panic.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use waltz_runtime_sim::Trace;
use waltz_trace_viewer::Timeline;

use crate::plan::FaultKind;
use crate::recordings::Recordings;

/// What outlives a run; clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Remains {
    pub(crate) trace: Arc<OnceLock<Trace>>,
    pub(crate) recordings: Recordings,
    /// How often each fault struck, or would have.
    struck: Arc<Mutex<BTreeMap<FaultKind, u32>>>,
}

impl Remains {
    pub(crate) fn new(is_recorded: bool) -> Self {
        Self { recordings: Recordings::new(is_recorded), ..Self::default() }
    }

    /// A fault is about to strike: for the how many-th time, from 0?
    pub(crate) fn strike(&self, fault: FaultKind) -> u32 {
        let mut struck = self.struck.lock().unwrap_or_else(PoisonError::into_inner);
        let times = struck.entry(fault).or_default();
        *times += 1;
        *times - 1
    }

    pub(crate) fn struck(&self) -> BTreeMap<FaultKind, u32> {
        self.struck.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What was noted, if anything was. Broken promises that nobody noticed at the time are found at the
    /// end.
    pub(crate) fn timeline(&self, violations: &[String]) -> Option<Timeline> {
        let mut notes = self.trace.get()?.take_notes()?;
        let end = notes.now();
        violations.iter().for_each(|violation| notes.accuse(end, violation));
        Some(notes.finish())
    }
}

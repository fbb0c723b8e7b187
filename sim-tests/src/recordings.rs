//! Collects the flight recordings of simulated nodes, one per boot, for `waltz replay`.
//!
//! A node writes a recording when it panics, stops, or is still running at the end. A killed node writes none.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use madsim::time::sleep;
use waltz_core::diagnostics::recorder::Recorder;
use waltz_core::node::Node;
use waltz_runtime::recorder::FlightRecorder;

/// More than any node of a run takes in.
const GENERATION_BYTES: usize = 64 << 20;

/// By when every node that runs has taken a turn.
const FLUSH_DELAY: Duration = Duration::from_secs(2);

/// The recordings by their names; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Recordings {
    is_wanted: bool,
    is_asked: Arc<AtomicBool>,
    files: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
}

impl Recordings {
    pub(crate) fn new(is_wanted: bool) -> Self {
        Self { is_wanted, ..Self::default() }
    }

    /// The recorder of one life of a node, if recordings are wanted.
    pub(crate) fn recorder(&self, node: &Node, name: String) -> Option<FlightRecorder> {
        let recorder = self.is_wanted.then(|| Recorder::new(node, GENERATION_BYTES))?;
        let files = self.files.clone();
        let save = move |_, bytes| {
            files.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone(), bytes);
        };
        let is_asked = self.is_asked.clone();
        let mut has_answered = false;
        let asked = move |_: &mut std::task::Context<'_>| {
            if !is_asked.load(Ordering::Relaxed) || has_answered {
                return Poll::Pending;
            }
            has_answered = true;
            Poll::Ready(())
        };
        Some(FlightRecorder::new(recorder, Box::new(save), Box::new(asked)))
    }

    /// Asks all nodes that run for theirs.
    pub(crate) async fn gather(&self) {
        if self.is_wanted {
            self.is_asked.store(true, Ordering::Relaxed);
            sleep(FLUSH_DELAY).await;
        }
    }

    /// What was written so far.
    pub(crate) fn take(&self) -> BTreeMap<String, Vec<u8>> {
        std::mem::take(&mut self.files.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

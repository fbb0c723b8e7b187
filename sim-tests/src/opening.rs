//! Rebuilds a node's state from its journal when that is opened, and keeps the entries for the checks.

use waltz_core::journal::{Damage, Fold, FoundEntry};
use waltz_core::node::Recovered;

use crate::history::Opened;

/// A node's state, and the entries that made it.
pub(crate) struct Opening {
    pub(crate) recovered: Recovered,
    pub(crate) opened: Opened,
    /// What of it is damaged, in words.
    pub(crate) damaged: Vec<String>,
}

impl Opening {
    pub(crate) fn new(recovered: Recovered) -> Self {
        Self { recovered, opened: Opened::default(), damaged: Vec::new() }
    }
}

impl Fold for Opening {
    fn begin(&mut self, checkpoint: bool) -> Result<(), String> {
        self.opened = Opened { released: checkpoint, ..Opened::default() };
        self.damaged.clear();
        self.recovered.begin(checkpoint)
    }

    fn segment(&mut self, bytes: u32) {
        self.recovered.segment(bytes);
    }

    fn entry(&mut self, entry: FoundEntry<'_>) -> Result<(), String> {
        self.opened.entries.push((entry.head.clone(), entry.place));
        if entry.is_damaged {
            self.damaged.push(format!("{:?} at {:?} is damaged", entry.head, entry.place));
        }
        self.recovered.entry(entry)
    }

    fn has_checkpoint(&self) -> bool {
        self.recovered.has_checkpoint()
    }

    fn end(&mut self, suspect: Option<&Damage>) -> Result<(), String> {
        self.opened.suspect = suspect.is_some();
        self.damaged.extend(suspect.map(|damage| format!("the journal is suspect: {damage}")));
        self.recovered.end(suspect)
    }

    fn replay_from(&self) -> Option<u32> {
        self.recovered.replay_from()
    }
}

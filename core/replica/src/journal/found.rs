//! The entries and batches that journal recovery returns, and the `Fold` trait through which they are replayed.

use super::damage::Damage;
use super::{EntryHead, Place};

/// An entry that recovery found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundEntry<'a> {
    /// What happened.
    pub head: EntryHead,
    /// Where its body is, or was; `None` for entries without one.
    pub place: Option<Place>,
    /// Its body, verified; empty when there is none, and when it is damaged.
    pub body: &'a [u8],
    /// Whether the body is corrupt. The head is always intact.
    pub is_damaged: bool,
}

/// A batch that recovery found, with all of its entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundBatch<'a> {
    /// Its number in the incarnation.
    pub number: u64,
    /// Where it is in the segment.
    pub offset: u32,
    /// Its length, without padding.
    pub length: u32,
    /// Its entries, in order.
    pub entries: Vec<FoundEntry<'a>>,
    /// The corruption in the batch, if any. Its entries were then decoded from its seal.
    pub damage: Option<Damage>,
}

/// Receives a journal's entries in order during recovery. An error aborts the recovery and leaves the journal
/// unchanged.
///
/// Recovery first replays from the checkpoint that the newest segment header points to. If that is not enough, it
/// restarts from the oldest entry, and the implementation must discard the state of the first pass.
pub trait Fold {
    /// Called before the first entry of each replay pass. The implementation must discard its state. If `checkpoint` is
    /// true, the journal's beginning was released or is skipped, so the state must be loaded from a checkpoint.
    ///
    /// # Errors
    /// Returns a description if this fold can't work without the journal's beginning.
    fn begin(&mut self, checkpoint: bool) -> Result<(), String>;

    /// Called before the entries of each segment, with the segment's file size, however few entries it has.
    fn segment(&mut self, _bytes: u32) {}

    /// The next entry.
    ///
    /// # Errors
    /// Returns a description if the entry contradicts the earlier ones.
    fn entry(&mut self, entry: FoundEntry<'_>) -> Result<(), String>;

    /// Whether this pass has replayed a complete and valid checkpoint, which makes the skipped entries unnecessary.
    /// Called before `end` if entries were skipped. A fold that does not support checkpoints is always given the whole
    /// journal.
    fn has_checkpoint(&self) -> bool {
        false
    }

    /// Called after the last entry. If `suspect` is set, the journal has lost unknown later entries, and will never be
    /// written to again.
    ///
    /// # Errors
    /// Returns a description if the replayed entries do not suffice to rebuild the state.
    fn end(&mut self, suspect: Option<&Damage>) -> Result<(), String>;

    /// Called after `end`. Returns the segment at which a later recovery may start, because a complete and valid
    /// checkpoint starts in it. `None` means that recovery must start at the oldest segment.
    fn replay_from(&self) -> Option<u32> {
        None
    }
}

//! The names that released versions had. They are hidden from the documentation; new code does not use them.

pub use crate::{
    ArchiveHold as ArchiveTerms, HoldsChange as TermsChange, LogHolds as LogTerms,
    NodeInfo as NodeStanding, RetentionHolds as Terms,
};

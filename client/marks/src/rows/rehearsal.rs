//! Judges the comparisons before and after the rehearsal of an import.
//!
//! A log can't take an import back. A rehearsal therefore applies the rows to an empty copy first, and the import is
//! safe if that copy then equals the original.

use thiserror::Error;

use super::comparison::Comparison;

/// Why the rehearsal of an import has failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RehearsalError {
    /// The copy would pass without the import, and may be the original itself.
    #[error("the copy has the original's rows already; each rehearsal needs empty tables")]
    CopyIsFilled,
    /// The log and the import don't give the original's rows.
    #[error("a rebuild would differ from the original. Nothing was appended. {0}")]
    Differs(Comparison),
}

impl Comparison {
    /// Checks the copy before a rehearsal. Its unused marks prove nothing, because the original's may be unused too.
    ///
    /// # Errors
    /// When the copy has the original's rows.
    pub fn before_rehearsal(&self) -> Result<(), RehearsalError> {
        if self.is_equal() && self.rows > 0 { Err(RehearsalError::CopyIsFilled) } else { Ok(()) }
    }

    /// Checks the copy after a rehearsal.
    ///
    /// # Errors
    /// When the copy differs from the original.
    pub fn after_rehearsal(&self) -> Result<(), RehearsalError> {
        if self.is_equal() { Ok(()) } else { Err(RehearsalError::Differs(self.clone())) }
    }
}

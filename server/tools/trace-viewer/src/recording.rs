//! Reads flight recordings.

use waltz_core::diagnostics::recorder::{Recording, RecordingError};

/// [`Recording::decode`], compiled once and here: it is inline, and large, as it reads a whole node's state.
///
/// # Errors
/// When the bytes are no whole recording by this version of the program.
pub fn read_recording(bytes: &[u8]) -> Result<Recording, RecordingError> {
    Recording::decode(bytes)
}

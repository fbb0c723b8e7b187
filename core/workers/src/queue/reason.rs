//! The reason of a failed attempt, as the log stores it.
//!
//! An application's error may quote personal data, and the log can't be erased. So the log stores only Waltz's own words:
//! `waltz: REASON`, or `waltz: REASON (error REFERENCE)` if the nodes were sent the error's text under that reference.
//! A reason that begins with `its attempts are used up: ` marks the job as exhausted. Releases up to 0.1.5 just show it.
//! Releases up to 0.1.5 stored the text itself, without the prefix.

const PREFIX: &str = "waltz: ";
const EXHAUSTED: &str = "its attempts are used up: ";
const BEFORE_REFERENCE: &str = " (error ";

/// The stored form of a reason, which must not contain an application's text.
pub fn stored(reason: &str) -> String {
    format!("{PREFIX}{reason}")
}

pub(crate) fn stored_with_reference(reason: &str, reference: u64) -> String {
    format!("{PREFIX}{reason}{BEFORE_REFERENCE}{reference:016x})")
}

/// Adds the mark of an exhausted job to a stored reason.
pub(crate) fn as_exhausted(stored: &str) -> String {
    format!("{PREFIX}{EXHAUSTED}{}", shown(stored))
}

/// If a stored reason marks its job as exhausted, returns the rest of that reason.
pub fn of_exhausted(stored: &str) -> Option<&str> {
    stored.strip_prefix(PREFIX)?.strip_prefix(EXHAUSTED)
}

/// The reference under which the nodes keep the error's text. The reason may be stored or [`shown`].
pub fn reference(reason: &str) -> Option<u64> {
    let (_, digits) = reason.strip_suffix(')')?.rsplit_once(BEFORE_REFERENCE)?;
    u64::from_str_radix(digits, 16).ok()
}

/// A stored reason as people read it.
pub fn shown(stored: &str) -> &str {
    stored.strip_prefix(PREFIX).unwrap_or(stored)
}

/// Replaces a text that an earlier release has stored, so that a checkpoint does not copy it.
pub(super) fn remove_text(error: &mut String) {
    if !error.starts_with(PREFIX) {
        *error = stored("it has failed under an earlier release; retry it to see the error");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_of_an_exhausted_job_keeps_its_format() {
        let marked = as_exhausted(&stored_with_reference("it has failed", 7));
        assert_eq!(
            marked,
            "waltz: its attempts are used up: it has failed (error 0000000000000007)"
        );
        assert_eq!(of_exhausted(&marked), Some("it has failed (error 0000000000000007)"));
        assert_eq!(reference(&marked), Some(7));
    }
}

//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_core::planted_bugs! {
    AdminBug:
    /// A log is deleted without waiting for the archive.
    DeleteUnarchived,
    /// Retention resumes after a metadata loss without the holds of entities, workers and erasures.
    ConfirmWithoutHolds,
}

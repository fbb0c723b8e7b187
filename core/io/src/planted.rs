//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_protocol::planted_bugs! {
    IoBug:
    /// A search of the archive finds nothing in the transactions that have no table.
    SkipUnindexed,
}

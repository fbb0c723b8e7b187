//! The flow-control credit of the feeds behind pages and streams: how far a server sends ahead of the reader.
//!
//! A server reads a whole stored run, of up to 1 MiB, for each part of it that a feed has credit for. So a small credit
//! makes it read a backlog many times, while a large one for each of hundreds of slow readers would take gigabytes.

/// The credit of a feed that is short, or one of many.
pub(super) const SMALL: u32 = 256 << 10;
/// The credit with which a server reads each run about once.
pub(super) const LARGE: u32 = 4 << 20;
/// How many streams get [`LARGE`].
const FEW: u32 = 8;

/// The credit of a new stream, when so many feeds are open, including its own.
pub(super) fn among(open: usize) -> u32 {
    let open = u32::try_from(open).unwrap_or(u32::MAX).max(FEW);
    (FEW * LARGE / open).max(SMALL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_streams_together_get_little_more_than_the_small_credit_each() {
        assert_eq!((among(1), among(1000)), (LARGE, SMALL));
        let surplus: u32 = (1..=10_000).map(|open| among(open) - SMALL).sum();
        assert!(surplus < 100 << 20, "{surplus}");
    }
}

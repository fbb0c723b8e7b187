//! Reads partitions for Kafka consumers.
//!
//! Kafka's fetches are stateless, while Waltz's feeds are streams. So each connection keeps a cursor for each partition
//! that it fetches: a feed whose records are encoded ahead of the next request. A fetch at another offset replaces the
//! cursor, which is why a response never begins before the offset that was asked for.

mod budget;
mod cursor;
mod fetcher;
mod offsets;

pub(crate) use budget::ReadBudget;
pub(crate) use fetcher::Fetcher;
pub(crate) use offsets::{Gaps, find_offset};

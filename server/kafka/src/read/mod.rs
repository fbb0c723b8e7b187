//! Reads partitions for Kafka consumers.
//!
//! Kafka's fetches are stateless, while Waltz's feeds are streams. So each connection keeps a cursor for each partition
//! that it fetches: a feed whose records are encoded ahead of the next request. A fetch at another offset replaces the
//! cursor, which is why a response never begins before the offset that was asked for.
//!
//! Records that the consumer's `Filter` hides leave gaps in the offsets, as in a compacted topic. Where the records
//! at hand end in hidden ones, a transaction marker takes the last offset, so that the consumer's position reaches it.

mod budget;
mod cursor;
mod fetcher;
mod gaps;
mod offsets;
mod response;
mod shared;

pub(crate) use budget::ReadBudget;
pub(crate) use fetcher::Fetcher;
pub(crate) use gaps::Gaps;
pub(crate) use offsets::find_offset;
pub(crate) use shared::SharedReads;

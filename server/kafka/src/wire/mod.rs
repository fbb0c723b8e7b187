//! Kafka's wire format: the supported calls, the decoding of requests, and the encoding of values and record batches.
//!
//! The messages are written by hand, so that memory follows the bytes received and never a count that a client sends.

pub(crate) mod groups;
mod reader;
pub(crate) mod records;
pub(crate) mod request;
#[cfg(test)]
mod tests;
mod writer;

use std::ops::RangeInclusive;

pub(crate) use writer::Writer;

/// Values for partitions, grouped by topic in the order of the request.
pub(crate) type ByTopic<T> = Vec<(String, Vec<(u32, T)>)>;

macro_rules! apis {
    ($($name:ident = $key:literal, $versions:expr;)*) => {
        /// A supported call.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Api { $($name = $key,)* }

        /// The supported calls with their versions.
        pub(crate) const APIS: &[(Api, RangeInclusive<i16>)] = &[$((Api::$name, $versions),)*];
    };
}

// librdkafka reads record batches only from a broker that advertises Produce. Clients trust leader epochs only from
// version 9 of Metadata.
apis! {
    Produce = 0, 0..=8;
    Fetch = 1, 4..=11;
    ListOffsets = 2, 0..=5;
    Metadata = 3, 0..=9;
    OffsetCommit = 8, 1..=7;
    OffsetFetch = 9, 1..=5;
    FindCoordinator = 10, 0..=2;
    JoinGroup = 11, 0..=5;
    Heartbeat = 12, 0..=3;
    LeaveGroup = 13, 0..=3;
    SyncGroup = 14, 0..=3;
    DescribeGroups = 15, 0..=4;
    ListGroups = 16, 0..=4;
    SaslHandshake = 17, 0..=1;
    Versions = 18, 0..=3;
    CreateTopics = 19, 0..=4;
    DeleteTopics = 20, 0..=5;
    DeleteRecords = 21, 0..=1;
    InitProducerId = 22, 0..=1;
    OffsetForLeaderEpoch = 23, 2..=3;
    DescribeConfigs = 32, 0..=2;
    AlterConfigs = 33, 0..=1;
    DescribeLogDirs = 35, 0..=1;
    SaslAuthenticate = 36, 0..=1;
    CreatePartitions = 37, 0..=1;
    DeleteGroups = 42, 0..=1;
    IncrementalAlterConfigs = 44, 0..=0;
    OffsetDelete = 47, 0..=0;
}

impl Api {
    /// Whether this version has compact lengths and tagged fields (KIP-482).
    fn is_flexible(self, version: i16) -> bool {
        matches!(
            (self, version),
            (Self::Metadata, 9..)
                | (Self::ListGroups | Self::Versions, 3..)
                | (Self::DeleteTopics, 4..)
        )
    }
}

/// Whether these bytes, without their length prefix, are a supported request. This is the entry point for fuzzing.
pub fn is_well_formed(frame: &[u8]) -> bool {
    request::decode(frame).is_ok()
}

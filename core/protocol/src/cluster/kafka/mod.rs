//! What the cluster metadata stores for the Kafka listener (the crate `waltz-kafka`): the listeners' addresses, and the
//! committed offsets of consumer groups.

mod offsets;
mod view;

pub use offsets::{
    CommittedOffset, FencingToken, GroupAction, GroupChange, GroupKey, GroupOffsets,
    MAX_GROUP_NAME, MAX_OFFSET_METADATA,
};
pub use view::{KafkaQuestion, KafkaView, Selection, Topic, TopicPartition};

/// Listings of consumers show a group's committed offset under this prefix. The offset does not block trimming.
pub const GROUP_PREFIX: &str = "__waltz.kafka.";

/// A registered consumer named with this prefix and a group's name is that group's retention hold. It follows the
/// group's commits.
pub const GROUP_HOLD_PREFIX: &str = "kafka-hold.";

/// The log name with which a client connects to no log. A reader of any log may use it.
pub const NO_LOG: &str = "*none";

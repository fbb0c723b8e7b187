//! Protocol compatibility: the version that introduced each message, and how messages are downgraded for older peers.
//! This happens at the connection, so other code handles only current messages.
//!
//! Invariant: the messages of a version never change. A new version appends variants to the enums and lists them here.
//! A peer that sends a message newer than the negotiated version gets `Refused` and is disconnected. The one exception
//! is [`OperatorRequest::Upgrade`], which a node accepts in every version.

use std::borrow::Cow;

use bytes::Bytes;

use super::{
    ClientRequest, FromCoordinator, FromReplica, Message, MessageError, MountRefusal,
    OperatorRefusal, OperatorRequest, ReplicaAnswer, ReplicaRequest, ServerReply, ToReplica,
    Version,
};
use crate::cluster::{CopyStep, HoldsChange, LogRefusal, is_system_consumer};
use crate::record::known_to;

impl Message {
    /// The version of the protocol that this message came with: no peer that agreed on an older
    /// one is sent it, or may send it.
    pub fn since(&self) -> Version {
        match self {
            Self::ToReplica(ToReplica { request, .. }) => request.since(),
            Self::FromReplica(FromReplica { answer, .. }) => answer.since(),
            Self::Client(request) => request.since(),
            Self::Server(reply) => reply.since(),
            Self::Clock { .. } => Version::HISTORY,
            Self::FromCoordinator(FromCoordinator::Elsewhere { .. })
            | Self::Council { .. }
            | Self::AskHeard { .. }
            | Self::Heard { .. }
            | Self::Leaving => Version::COUNCIL,
            _ => Version::RELEASED,
        }
    }

    /// This message, if the version agreed on has it.
    ///
    /// # Errors
    /// [`MessageError::TooNew`] if it came with a later one.
    pub fn within(self, agreed: Version) -> Result<Self, MessageError> {
        match self.since() {
            since if since > agreed => Err(MessageError::TooNew { since, agreed }),
            _ => Ok(self),
        }
    }

    /// What a peer is told of this that speaks the version agreed on; `None`: it has no words for it.
    pub fn in_words_of(&self, agreed: Version) -> Option<Cow<'_, Self>> {
        if self.since() <= agreed {
            return Some(Cow::Borrowed(self));
        }
        let older = match self {
            Self::Server(ServerReply::Operated { call, result: Err(refusal) }) => {
                let result = Err(OperatorRefusal::Refused { reason: refusal.to_string() });
                Self::Server(ServerReply::Operated { call: *call, result })
            }
            Self::Server(ServerReply::Unmounted {
                partition,
                mount,
                reason: MountRefusal::Forked { client, log, .. },
            }) => {
                let reason = MountRefusal::OtherLog { client: *client, log: *log };
                Self::Server(ServerReply::Unmounted {
                    partition: *partition,
                    mount: *mount,
                    reason,
                })
            }
            Self::FromCoordinator(FromCoordinator::Elsewhere { .. }) => {
                Self::FromCoordinator(FromCoordinator::NotHere)
            }
            _ => return None,
        };
        (older.since() <= agreed).then_some(Cow::Owned(older))
    }
}

/// Records as a peer has them that speaks the version agreed on, and how many bytes a client is spared that does
/// not know labels or times. Replicas keep both, whatever they know of them.
pub fn records_for(agreed: Version, is_client: bool, records: Bytes) -> (Bytes, usize) {
    if agreed >= Version::BUNDLES {
        return (records, 0);
    }
    let plain = known_to(Version::LABELS, &records);
    if agreed >= Version::LABELS || !is_client {
        return (plain, 0);
    }
    let known = known_to(agreed, &plain);
    let spared = plain.len() - known.len();
    (known, spared)
}

impl ClientRequest {
    /// The version of the protocol that has it.
    pub fn since(&self) -> Version {
        match self {
            Self::Operate { request, .. } => request.since(),
            Self::MountLog { .. } | Self::Consumers { .. } => Version::HISTORY,
            Self::UseLog { .. } | Self::Logs { .. } => Version::LOGS,
            Self::HotLocks { .. } => Version::LABELS,
            Self::Terms { .. } | Self::Recollect { .. } => Version::IDENTITIES,
            Self::Standing { .. } => Version::STANDING,
            Self::SearchArchive { .. } | Self::Skip { .. } | Self::Kafka { .. } => Version::HOLDS,
            Self::Search { .. } | Self::Trend { .. } | Self::Lineages { .. } => Version::QUERIES,
            _ => Version::RELEASED,
        }
    }
}

impl ServerReply {
    fn since(&self) -> Version {
        match self {
            Self::Operated { result: Err(refusal), .. } => refusal.since(),
            Self::MountedLog { .. }
            | Self::Consumers { .. }
            | Self::Unmounted { reason: MountRefusal::OtherLog { .. }, .. } => Version::HISTORY,
            Self::Log { result: Err(LogRefusal::Renamed) }
            | Self::Terms { .. }
            | Self::Recollection { .. }
            | Self::Unmounted { reason: MountRefusal::Forked { .. }, .. } => Version::IDENTITIES,
            Self::Standing { .. } => Version::STANDING,
            Self::Skipped { .. } | Self::Kafka { .. } => Version::HOLDS,
            Self::Found { .. } | Self::Trend { .. } | Self::Lineages { .. } => Version::QUERIES,
            Self::Log { .. } | Self::Logs { .. } => Version::LOGS,
            Self::HotLocks { .. } => Version::LABELS,
            _ => Version::RELEASED,
        }
    }
}

impl OperatorRequest {
    /// The version of the protocol that has it.
    pub fn since(&self) -> Version {
        match self {
            Self::SetConsumer { .. } => Version::HISTORY,
            Self::RecoverCluster { .. } => Version::COUNCIL,
            Self::CreateLog { .. } | Self::AlterLog { .. } | Self::DeleteLog { .. } => {
                Version::LOGS
            }
            // It has to reach nodes that are held at any older version.
            Self::Upgrade { .. } => Version::OLDEST,
            Self::Seal { .. }
            | Self::ChangeGroup { .. }
            | Self::Copy { step: CopyStep::Stage { .. } | CopyStep::Publish { .. } } => {
                Version::HOLDS
            }
            Self::Copy { .. } | Self::ChangeTerms { change: HoldsChange::Exempt { .. } } => {
                Version::QUERIES
            }
            Self::ChangeTerms { change: HoldsChange::ArchiveNewLogs { consumer, .. } }
                if is_system_consumer(consumer) =>
            {
                Version::HOLDS
            }
            Self::Recall { .. } | Self::ChangeTerms { .. } => Version::IDENTITIES,
            _ => Version::RELEASED,
        }
    }
}

impl OperatorRefusal {
    fn since(&self) -> Version {
        match self {
            Self::ConsumerBeyondLog { .. } | Self::OtherLog { .. } | Self::ConsumerAt { .. } => {
                Version::HISTORY
            }
            Self::LogName { .. }
            | Self::LogExists { .. }
            | Self::FormerLogName { .. }
            | Self::UnknownLog { .. }
            | Self::TooManyLogs { .. }
            | Self::NodeTooOld { .. } => Version::LOGS,
            Self::OtherArchive { .. } => Version::IDENTITIES,
            Self::NoCopy | Self::CopyElsewhere { .. } | Self::CopyDiffers { .. } => {
                Version::QUERIES
            }
            _ => Version::RELEASED,
        }
    }
}

impl ReplicaRequest {
    /// The version of the protocol that has it.
    pub fn since(&self) -> Version {
        match self {
            Self::Weigh { .. } => Version::HISTORY,
            Self::Index | Self::Search { .. } => Version::QUERIES,
            // The others take a fork for a gap.
            Self::Adopt { chosen } if chosen.tells_of_fork() => Version::IDENTITIES,
            _ => Version::RELEASED,
        }
    }
}

impl ReplicaAnswer {
    /// The version of the protocol that has it.
    pub fn since(&self) -> Version {
        match self {
            Self::Weighed { .. } => Version::HISTORY,
            Self::Found { .. } => Version::QUERIES,
            _ => Version::RELEASED,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;

    use super::*;
    use crate::cluster::CopyStep;
    use crate::coordinator::{CoordinatorRefusal, ToCoordinator};
    use crate::id::{ArchiveId, CreationId, Mark, MountId, NodeId, PartitionId, TransactionId};
    use crate::locks::LockId;
    use crate::log::lineage::Lineage;
    use crate::query::Alternative;
    use crate::search::{Order, Search};
    use crate::time::WallTime;
    use crate::wire::{
        AppendRefusal, FetchRefusal, Lineages, NodeInfo, NodeTrend, Refusal, TrendStep,
    };

    /// How many messages of a kind there are.
    fn count<T: DeserializeOwned>() -> usize {
        let is_one = |number: &u8| {
            !matches!(postcard::from_bytes::<T>(&[*number]), Err(postcard::Error::SerdeDeCustom))
        };
        (0..100).take_while(is_one).count()
    }

    /// What is not named above is sent to peers of every version.
    #[test]
    fn who_adds_a_message_says_which_version_brings_it() {
        let counts = [
            ("Message", count::<Message>(), 17),
            ("ClientRequest", count::<ClientRequest>(), 25),
            ("ServerReply", count::<ServerReply>(), 27),
            ("MountRefusal", count::<MountRefusal>(), 10),
            ("AppendRefusal", count::<AppendRefusal>(), 6),
            ("FetchRefusal", count::<FetchRefusal>(), 4),
            ("LogRefusal", count::<LogRefusal>(), 3),
            ("OperatorRequest", count::<OperatorRequest>(), 26),
            ("CopyStep", count::<CopyStep>(), 7),
            ("OperatorRefusal", count::<OperatorRefusal>(), 43),
            ("ReplicaRequest", count::<ReplicaRequest>(), 15),
            ("ReplicaAnswer", count::<ReplicaAnswer>(), 19),
            ("ToCoordinator", count::<ToCoordinator>(), 5),
            ("FromCoordinator", count::<FromCoordinator>(), 9),
            ("CoordinatorRefusal", count::<CoordinatorRefusal>(), 5),
            ("Refusal", count::<Refusal>(), 5),
        ];
        for (kind, found, known) in counts {
            assert_eq!(found, known, "{kind}: name the new ones in `since`, then count them here");
        }
    }

    #[test]
    fn what_is_new_is_kept_from_those_who_do_not_know_it() {
        let refusal = OperatorRefusal::ConsumerBeyondLog { committed: Mark::NONE };
        let new = [
            Message::Client(ClientRequest::Consumers { call: 1 }),
            Message::Server(ServerReply::Operated { call: 1, result: Err(refusal) }),
        ];
        let agreed = Version::RELEASED;
        let since = Version::HISTORY;
        for message in new {
            let too_new = Err(MessageError::TooNew { since, agreed });
            assert_eq!(message.clone().within(agreed), too_new);
            assert_eq!(message.clone().within(since), Ok(message));
        }
        let old = Message::Server(ServerReply::Operated { call: 1, result: Ok(()) });
        assert_eq!(old.clone().within(agreed), Ok(old));
    }

    #[test]
    fn the_messages_of_version_12_keep_their_bytes_and_reach_no_older_peer() {
        let keepers = [NodeId(1), NodeId(2)].into();
        let next_keepers = Some([NodeId(1)].into());
        let info = NodeInfo { release: "1".to_owned(), keepers, next_keepers };
        let request = ClientRequest::Standing { call: 7 };
        let reply = ServerReply::Standing { call: 7, standing: info };
        assert_eq!(postcard::to_stdvec(&request).unwrap(), [18, 7]);
        assert_eq!(postcard::to_stdvec(&reply).unwrap(), [21, 7, 1, b'1', 2, 1, 2, 1, 1, 1]);
        for message in [Message::Client(request), Message::Server(reply)] {
            assert_eq!(message.in_words_of(Version::IDENTITIES), None);
        }
    }

    #[test]
    fn the_messages_of_version_13_keep_their_bytes_and_reach_no_older_peer() {
        let query = [Alternative { events: vec!["e".to_owned()], locks: vec![LockId(5)] }];
        let search = Search {
            query: query.into_iter().collect(),
            with_readers: true,
            after: Mark::NONE,
            upto: TransactionId(2).mark(),
            order: Order::NewestFirst,
            limit: 9,
        };
        let call = 7;
        let upto = search.upto;
        let reached = TransactionId(1).mark();
        let step = TrendStep { end: WallTime(1), committed: 2, waited: 3, conflicts: 4, lag: 5 };
        let trend = NodeTrend { steps: vec![step], console: Some("c".to_owned()) };
        let partition = PartitionId(6);
        let records = Bytes::from_static(b"r");
        let lineage = Lineage::new(CreationId(8), vec![(CreationId(9), reached)]);
        let lineages =
            Lineages { source: Some(ArchiveId(4)), partitions: vec![(partition, lineage)] };
        let step = CopyStep::Records { partition, after: reached, previous: None, records };
        let request = OperatorRequest::Copy { step };
        let messages = [
            Message::Client(ClientRequest::Search { partition: PartitionId(6), call, search }),
            Message::Server(ServerReply::Found { call, log: CreationId(8), upto, reached }),
            Message::Client(ClientRequest::Trend { call }),
            Message::Server(ServerReply::Trend { call, trend }),
            Message::Client(ClientRequest::Lineages { call, partition: Some(PartitionId(6)) }),
            Message::Server(ServerReply::Lineages { call, lineages }),
            Message::Client(ClientRequest::Operate { call, request }),
        ];
        let bytes: [&[u8]; 7] = [
            &[5, 19, 6, 7, 1, 1, 1, b'e', 1, 5, 1, 0, 3, 1, 9],
            &[6, 22, 7, 8, 3, 2],
            &[5, 20, 7],
            &[6, 23, 7, 1, 1, 2, 3, 4, 5, 1, 1, b'c'],
            &[5, 21, 7, 1, 6],
            &[6, 24, 7, 1, 4, 1, 6, 8, 1, 9, 2],
            &[5, 8, 7, 22, 3, 6, 2, 0, 1, b'r'],
        ];
        for (message, bytes) in messages.into_iter().zip(bytes) {
            assert_eq!(postcard::to_stdvec(&message).unwrap(), bytes);
            assert_eq!(message.in_words_of(Version::STANDING), None);
        }
    }

    #[test]
    fn peers_of_older_versions_are_told_what_they_have_words_for() {
        let told = |message: &Message, agreed| message.in_words_of(agreed).map(Cow::into_owned);
        let operated =
            |refusal| Message::Server(ServerReply::Operated { call: 1, result: Err(refusal) });
        let beyond = OperatorRefusal::ConsumerBeyondLog { committed: Mark::NONE };
        let reason = beyond.to_string();
        let in_words = operated(OperatorRefusal::Refused { reason });
        assert_eq!(told(&operated(beyond.clone()), Version::RELEASED), Some(in_words));
        assert_eq!(told(&operated(beyond.clone()), Version::HISTORY), Some(operated(beyond)));

        let client = CreationId(1);
        let log = CreationId(2);
        let unmounted = |reason| {
            let partition = PartitionId(0);
            let mount = MountId(1);
            Message::Server(ServerReply::Unmounted { partition, mount, reason })
        };
        let forked = unmounted(MountRefusal::Forked { client, log, shared: Mark::NONE });
        let other = unmounted(MountRefusal::OtherLog { client, log });
        assert_eq!(told(&forked, Version::BUNDLES), Some(other));
        assert_eq!(told(&forked, Version::RELEASED), None, "such a client names no log");

        let elsewhere = Message::FromCoordinator(FromCoordinator::Elsewhere { address: None });
        let not_here = Message::FromCoordinator(FromCoordinator::NotHere);
        assert_eq!(told(&elsewhere, Version::RELEASED), Some(not_here));
        assert_eq!(told(&Message::Leaving, Version::HISTORY), None);
    }
}

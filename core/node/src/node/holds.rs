//! Protects the retention holds that reach beyond one log from the requests of a single log's writers, and the
//! transactions that consumers need from trims.

use waltz_cluster::metadata::ExplicitTrim;
use waltz_protocol::access::{Rights, Role};
use waltz_protocol::cluster::{ENTITY_HOLD, NodeHoldName, is_system_consumer};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};
use waltz_protocol::wire::{OperatorRefusal, OperatorRequest, TrimOptions};

use super::Body;
use crate::planted::NodeBug;

impl Body {
    /// Lets an operator who has turned archiving off remove the hold by the name that listings show. While this node
    /// archives, the legacy name never means the hold.
    pub(super) fn resolve_hold_alias(&self, request: &mut OperatorRequest) {
        match request {
            OperatorRequest::RemoveConsumer { partition, consumer }
                if consumer == ARCHIVE_CONSUMER
                    && !self.config.archives
                    && self.agent.directory().is_legacy_name_an_alias(partition.log()) =>
            {
                ARCHIVE_HOLD.clone_into(consumer);
            }
            OperatorRequest::AdvanceConsumer { consumer, .. }
            | OperatorRequest::SetConsumer { consumer, .. }
                if consumer == ARCHIVE_CONSUMER
                    && self.config.planted.has(NodeBug::ConsumerMovesHold) =>
            {
                ARCHIVE_HOLD.clone_into(consumer);
            }
            _ => {}
        }
    }

    /// Whether a request changes a hold that a writer with these rights must leave alone: a system consumer, also
    /// under its legacy name, or an archive of all logs if the writer is limited to some of them.
    pub(super) fn changes_shared_hold(&self, request: &OperatorRequest, rights: Rights) -> bool {
        let Some(consumer) = request.consumer() else { return false };
        let holds = self.agent.directory().terms();
        let is_legacy_hold = consumer == ARCHIVE_CONSUMER
            && (holds.archive_hold() == consumer && self.config.archives
                || holds.node_hold_name() == NodeHoldName::Migrating);
        is_system_consumer(consumer) && !request.registers_entity_hold()
            || is_legacy_hold
            || holds.new_logs().contains_key(consumer) && !rights.may(Role::Writer)
    }

    /// Returns the mark up to which a partition may be trimmed, if it stores entities.
    pub(super) fn entity_trim_limit(&self, partition: PartitionId) -> Option<Mark> {
        let limit = self.agent.directory().entity_trim_limit(partition, self.reads_archive());
        limit.filter(|_| !self.config.planted.has(NodeBug::TrimEntities))
    }

    /// Refuses a trim of a partition that this node serves, if a registered consumer could not continue afterwards.
    pub(super) fn check_trim(
        &self,
        partition: PartitionId,
        start: Mark,
        options: TrimOptions,
    ) -> Result<(), OperatorRefusal> {
        if self.config.planted.has(NodeBug::TrimPastConsumers) {
            return Ok(());
        }
        let directory = self.agent.directory();
        let archives = self.config.archives && !directory.terms().is_exempt(partition.log());
        let trim = ExplicitTrim {
            partition,
            start,
            archived_in: options.archived_in,
            awaited: archives.then(|| directory.terms().archive_hold()),
            reads_archive: self.reads_archive(),
        };
        let overtaken = directory.overtaken_by(trim);
        if overtaken.is_empty() {
            return Ok(());
        }
        let advice = match overtaken.iter().any(|(name, _)| *name == ENTITY_HOLD) {
            true => {
                "Start the nodes with --archive, and trim once the archive has these transactions"
            }
            false => {
                "Wait for them to advance, remove those that are no longer used with `waltz consumer remove`, or give \
                 the transactions up with `waltz admin partition trim --force`"
            }
        };
        let needs =
            Vec::from_iter(overtaken.into_iter().map(|(name, mark)| describe_need(name, mark)));
        let reason = format!("{}. {advice}", needs.join("; "));
        Err(OperatorRefusal::Refused { reason })
    }

    fn reads_archive(&self) -> bool {
        self.config.partition.mounts.archive_reads > 0
    }

    /// Explains why the legacy name does not remove the hold of the nodes' archive.
    pub(super) fn check_hold(&self, request: &OperatorRequest) -> Result<(), OperatorRefusal> {
        match request {
            OperatorRequest::RemoveConsumer { partition, consumer }
                if consumer == ARCHIVE_CONSUMER
                    && self.agent.directory().is_legacy_name_an_alias(partition.log()) =>
            {
                let reason = format!(
                    "{consumer:?} is the retention hold of the archive that the nodes write: turn \
                     archiving off on all nodes first, or exclude this log from the archive"
                );
                Err(OperatorRefusal::Refused { reason })
            }
            _ => Ok(()),
        }
    }
}

fn describe_need(consumer: &str, applied: Mark) -> String {
    match consumer {
        ENTITY_HOLD => {
            "the partition stores entities, which can't be loaded without their whole history"
                .to_owned()
        }
        _ => format!("the consumer {consumer:?} still needs transaction {}", applied.count()),
    }
}

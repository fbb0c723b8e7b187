//! The entities that a decision is about.

use std::collections::BTreeMap;
use std::sync::Arc;

use waltz_core_client::Draft;
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::locks::PartitionLocalLock;

use super::error::EntityError;
use super::format;
use crate::values::batch::Batch;
use crate::values::context::TransactionBuilder;

/// The limits for new changes, in bytes. Stored entities with longer names can still be read.
const LONGEST_KIND: usize = 256;
const LONGEST_KEY: usize = 4096;

/// One entity of a decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) kind: Arc<str>,
    pub(super) key: Arc<str>,
    pub(super) lock: PartitionLocalLock,
}

/// The entities that a decision is about, and the mark of their states.
#[derive(Clone)]
pub struct Subject {
    pub(super) partition: PartitionId,
    pub(super) at: Mark,
    pub(super) members: Arc<[Member]>,
    /// The version of each member, if they have no code.
    pub(super) versions: Vec<Version>,
}

/// An entity's last change or repair.
#[derive(Debug, Clone, Copy)]
pub(super) struct Version {
    pub(super) mark: Mark,
    /// Whether this client has appended it.
    pub(super) is_own: bool,
}

impl Subject {
    /// Returns a builder that has the transaction of the first entity's type, still without changes.
    pub fn builder(&self) -> TransactionBuilder {
        let mut builder = TransactionBuilder::new(self.partition, self.at);
        builder.draft = self.blank();
        builder
    }

    /// Refuses a kind or a key that is too long to be written.
    pub(super) fn check_lengths(&self) -> Result<(), EntityError> {
        for Member { kind, key, .. } in &*self.members {
            for (what, text, limit) in [("kind", kind, LONGEST_KIND), ("key", key, LONGEST_KEY)] {
                if text.len() > limit {
                    let (start, length) = (&text[..text.floor_char_boundary(40)], text.len());
                    return Err(EntityError::Invalid(format!(
                        "the {what} that begins with {start:?} has {length} bytes, and the limit is {limit}; use a \
                         shorter one, such as its hash"
                    )));
                }
            }
        }
        Ok(())
    }

    pub(super) fn first_kind(&self) -> &str {
        &self.members[0].kind
    }

    /// The transaction of the first entity's type, without changes.
    pub(super) fn blank(&self) -> Draft {
        let own = self.members.iter().filter(|member| *member.kind == *self.first_kind());
        let keys = own.map(|member| (&*member.key, member.lock));
        format::changing_locked(self.first_kind(), keys, Batch::new()).draft
    }

    /// Returns the indexes of each kind's members. The kinds are in the order of their first members.
    pub(super) fn by_kind(&self) -> Vec<Vec<usize>> {
        let mut kinds = BTreeMap::<&str, Vec<usize>>::new();
        for (index, member) in self.members.iter().enumerate() {
            kinds.entry(&member.kind).or_default().push(index);
        }
        let mut kinds = Vec::from_iter(kinds.into_values());
        kinds.sort_unstable_by_key(|indexes| indexes[0]);
        kinds
    }
}

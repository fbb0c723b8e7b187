//! The attachments of a decision on entities: labels, tags, further transactions, a condition and request names. The
//! decision collects them in a `TransactionBuilder` that begins with the transaction of its first entity's type.

use waltz_core_client::Draft;
use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::query::Query;

use super::error::EntityError;
use super::format::{self, CHANGES};
use super::subject::Subject;
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::context::{Built, TransactionBuilder};
use crate::values::error::AppendError;

pub(super) struct Attachments {
    built: Built,
    /// How many locks the first transaction has of its entities.
    own_locks: usize,
    /// How many of those have an alias.
    own_aliases: usize,
    /// Whether the decision has added a label, a tag or a lock to that transaction.
    is_decorated: bool,
}

impl Attachments {
    /// Takes a builder without its request names. Returns `None` if the decision has attached nothing else.
    pub(super) fn of(
        mut builder: TransactionBuilder,
        subject: &Subject,
    ) -> Result<Option<Self>, EntityError> {
        if !builder.checks.take().is_empty() {
            let reason = "it calls `check_afterwards`, which only a submitted context can use";
            return Err(EntityError::Invalid(reason.to_owned()));
        }
        let built = builder.finish().map_err(|error| EntityError::Invalid(error.to_string()))?;
        let blank = subject.blank();
        if built.draft == blank {
            return Ok(None);
        }
        check_readable(&built.draft, &blank, subject).map_err(EntityError::Invalid)?;
        let first = built.draft.members().next().expect("a group has a member");
        let own_locks = blank.locks.len();
        let mut labels = first.labels.clone().without_condition();
        labels.preceding.clear();
        let is_decorated = first.locks.len() > own_locks || labels != blank.labels;
        let own_aliases = blank.stored_locks().count() - own_locks;
        Ok(Some(Self { built, own_locks, own_aliases, is_decorated }))
    }

    pub(super) fn draft(&self) -> &Draft {
        &self.built.draft
    }

    pub(super) fn has_transactions(&self) -> bool {
        !self.built.draft.labels.preceding.is_empty()
    }

    fn locks(&self) -> impl Iterator<Item = (LockKind, LockId)> {
        self.attached(self.built.draft.stored_locks(), |_| true)
    }

    /// Leaves out the entities' own locks, and their aliases, which follow the first transaction's locks. `locks` has the
    /// group's locks of the kinds that `is_listed` accepts.
    fn attached<T>(
        &self,
        locks: impl Iterator<Item = T>,
        is_listed: fn(LockKind) -> bool,
    ) -> impl Iterator<Item = T> {
        let first = self.built.draft.members().next().expect("a group has a member");
        let listed = first.locks.iter().filter(|(kind, _)| is_listed(*kind)).count();
        let aliases = listed..listed + self.own_aliases;
        let others = locks.enumerate().skip(self.own_locks);
        others.filter(move |(index, _)| !aliases.contains(index)).map(|(_, lock)| lock)
    }

    pub(super) fn is_conditional(&self) -> bool {
        self.locks().any(|(kind, _)| kind.checks())
            || self.built.draft.members().any(|member| member.labels.has_condition())
    }

    pub(super) fn changed_locks(&self) -> Vec<LockId> {
        self.locks().filter(|(kind, _)| kind.changes()).map(|(_, lock)| lock).collect()
    }

    pub(super) fn condition(&self) -> Option<Query> {
        self.built.unless.clone()
    }

    /// The server checks the attached locks and conditions from the entities' mark on. If they come from an older
    /// read, this searches the range in between. A match is final, because the caller has to read again.
    pub(super) async fn check_older_mark(
        &self,
        client: &Client,
        subject: &Subject,
    ) -> Result<(), EntityError> {
        let Built { draft, computed_at, unless } = &self.built;
        let locks = self.attached(draft.checked_locks(), LockKind::checks);
        let query = locks.map(Query::conflicting).chain(unless.clone()).reduce(Query::or);
        let Some((query, after)) = query.zip(computed_at.filter(|mark| *mark < subject.at)) else {
            return Ok(());
        };
        let options = HistoryOptions::new().after(after).upto(subject.at).limit(1);
        let found = client.history_with(subject.partition, &query, options).await?.transactions;
        match found.first().and_then(|one| Some((one.id(), one.conflict_with(&query)?))) {
            Some((id, lock)) => Err(AppendError::Conflict { id, lock, exact: true }.into()),
            None => Ok(()),
        }
    }

    /// Whether the transaction of the first entity's type has to be appended even without changes.
    pub(super) fn is_decorated(&self) -> bool {
        self.is_decorated
    }

    /// Returns the transaction of the first entity's type, still without changes, and the attached ones.
    pub(super) fn into_drafts(self, kind: &str) -> (Draft, Vec<Draft>) {
        let mut last = self.built.draft;
        let mut drafts = std::mem::take(&mut last.labels.preceding);
        drafts.push(last);
        let mut first = drafts.remove(0);
        if first.locks.len() > self.own_locks {
            format::restrict_to(kind, &mut first);
        }
        (first, drafts)
    }
}

/// Refuses what would hide the changes from readers, or block one of the entities.
fn check_readable(draft: &Draft, blank: &Draft, subject: &Subject) -> Result<(), String> {
    let mut drafts = draft.members();
    let first = drafts.next().expect("a group has a member");
    let labels = (0..blank.locks.len()).map(format::key_label).chain([CHANGES.to_owned()]);
    if first.data != blank.data
        || first.labels.event() != blank.labels.event()
        || labels.into_iter().any(|name| first.labels.get(&name) != blank.labels.get(&name))
    {
        return Err(format!(
            "it sets the data, the event, or a label `key.N` or `{CHANGES}` of the transaction that has its \
             changes; attach another transaction for that"
        ));
    }
    for attached in drafts {
        for member in subject.members.iter() {
            if format::may_change(&member.kind, attached.labels.get(CHANGES))
                && attached.locks.iter().any(|(kind, id)| kind.changes() && *id == member.lock.id())
            {
                return Err(format!(
                    "an attached transaction changes the lock of {:?}, and would be read as a change of that \
                     entity; give it the label `{CHANGES}=none`",
                    member.key
                ));
            }
        }
    }
    Ok(())
}

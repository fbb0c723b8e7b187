//! The attachments of a decision on entities: labels, tags, further transactions, a condition and request names. The
//! decision collects them in a `TransactionBuilder` that begins with the entities' own transaction.

use std::sync::Arc;

use waltz_core_client::Draft;
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;

use super::EntityError;
use super::format::{self, CHANGES, Name};
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::batch::Batch;
use crate::values::context::{AppendRequest, Built, TransactionBuilder};
use crate::values::error::{AppendError, OnceError};
use crate::values::request_name::RequestName;

/// The entities that a decision is about, and the mark of their states.
pub struct Subject {
    pub(super) partition: PartitionId,
    pub(super) at: Mark,
    pub(super) kind: String,
    pub(super) keys: Arc<[String]>,
}

impl Subject {
    /// Returns a builder that has the entities' transaction, still without changes.
    pub fn builder(&self) -> TransactionBuilder {
        let mut builder = TransactionBuilder::new(self.partition, self.at);
        builder.draft = self.blank();
        builder
    }

    fn blank(&self) -> Draft {
        format::changing(&self.kind, &self.keys, Batch::new()).draft
    }

    pub(super) fn locks(&self) -> impl Iterator<Item = PartitionLocalLock> {
        self.keys.iter().map(|key| Name { kind: &self.kind, key }.exact_lock())
    }
}

pub(super) struct Attachments {
    built: Built,
    names: Vec<RequestName>,
}

impl Attachments {
    /// Returns `None` if the decision has attached nothing.
    pub(super) fn of(
        mut builder: TransactionBuilder,
        subject: &Subject,
    ) -> Result<Option<Self>, EntityError> {
        if !builder.checks.take().is_empty() {
            let reason = "it calls `check_afterwards`, which only a submitted context can use";
            return Err(EntityError::Invalid(reason.to_owned()));
        }
        let names = std::mem::take(&mut builder.names);
        let built = builder.finish().map_err(|error| EntityError::Invalid(error.to_string()))?;
        Ok((built.draft != subject.blank() || !names.is_empty()).then_some(Self { built, names }))
    }

    /// Checks that the decision may be appended, as far as the log up to the entities' mark can tell.
    pub(super) async fn check(
        &self,
        client: &Client,
        subject: &Subject,
    ) -> Result<(), EntityError> {
        // An earlier attempt comes first, because it may itself match the condition.
        match client.earlier_attempt(subject.partition, &self.names).await {
            Ok(None) => {}
            Ok(Some(id)) => return Err(EntityError::Repeated(id)),
            Err(OnceError::Search(error)) => return Err(error.into()),
            Err(OnceError::Append(error)) => return Err(error.into()),
        }
        self.check_readable(subject).map_err(EntityError::Invalid)?;
        self.check_older_mark(client, subject).await
    }

    /// Refuses what would hide the changes from readers, or block one of the entities.
    fn check_readable(&self, subject: &Subject) -> Result<(), String> {
        let blank = subject.blank();
        let mut members = self.built.draft.members();
        let first = members.next().expect("a group has a member");
        let labels = (0..subject.keys.len()).map(format::key_label).chain([CHANGES.to_owned()]);
        if first.data != blank.data
            || first.labels.event() != blank.labels.event()
            || labels.into_iter().any(|name| first.labels.get(&name) != blank.labels.get(&name))
        {
            return Err(format!(
                "it sets the data, the event, or a label `key.N` or `{CHANGES}` of the transaction that has its \
                 changes; attach another transaction for that"
            ));
        }
        for member in members.filter(|it| format::may_change(&subject.kind, it.labels.get(CHANGES)))
        {
            for (lock, key) in subject.locks().zip(&*subject.keys) {
                if member.locks.iter().any(|(kind, id)| kind.changes() && *id == lock.id()) {
                    return Err(format!(
                        "an attached transaction changes the lock of {key:?}, and would be read as a change of that \
                         entity; give it the label `{CHANGES}=none`"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The server checks the attached locks and conditions from the entities' mark on. If they come from an older
    /// read, this searches the range in between. A match is final, because the caller has to read again.
    async fn check_older_mark(
        &self,
        client: &Client,
        subject: &Subject,
    ) -> Result<(), EntityError> {
        let Built { draft, computed_at, unless } = &self.built;
        let locks = draft.checked_locks().skip(subject.keys.len());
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

    pub(super) fn condition(&self) -> Option<Query> {
        self.built.unless.clone()
    }

    /// Returns the group to append, if there is anything to append. Changes are always in its first transaction.
    pub(super) fn into_request(
        self,
        changes: Option<Batch>,
        subject: &Subject,
    ) -> Option<AppendRequest> {
        let Built { mut draft, unless, .. } = self.built;
        let is_group = !draft.labels.preceding.is_empty();
        if changes.is_none() && !is_group {
            return None;
        }
        let first = if is_group { &mut draft.labels.preceding[0] } else { &mut draft };
        if first.locks.len() > subject.keys.len() {
            format::restrict_to(&subject.kind, first);
        }
        let is_blank = || first.labels.clone().without_condition() == subject.blank().labels;
        let is_needed = changes.is_some() || !is_blank();
        changes.into_iter().for_each(|changes| first.data = changes.into());
        let mut request = AppendRequest { draft, ..AppendRequest::default() };
        if !is_needed {
            // The other transactions still depend on the entities' states, and on the condition.
            request.draft.labels.preceding.remove(0);
            unless.iter().for_each(|query| request.draft.labels.add_condition(query));
            request = subject.locks().fold(request, AppendRequest::read_lock);
        }
        Some(self.names.iter().fold(request, |request, name| request.write_lock(name.lock)))
    }
}

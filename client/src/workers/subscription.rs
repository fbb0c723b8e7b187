//! Workers that subscribe to changes of entities. Each subscribed change is one [part](waltz_workers::parts) of the job
//! that its transaction causes.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use waltz_protocol::id::Mark;
use waltz_workers::parts::{self, Part};
use waltz_workers::queue::definitions::{
    Selection, change_event, change_of_event, without_version,
};
use waltz_workers::results::Outcome;

use super::store::Store;
use super::{Job, WorkerError, WorkerOptions};
use crate::entities::format::{key_label, keyed_changes};
use crate::entities::json::evident_name;
use crate::entities::{Entities, Entity, EntityError, change_name, change_names};
use crate::values::batch::Batch;
use crate::values::transaction::Transaction;

type AnyChange = Box<dyn Any + Send + Sync>;

/// Decodes one change of a transaction.
type Decode = dyn for<'a> Fn(&'a Transaction, &'a [u8]) -> BoxFuture<'a, Result<NamedChange, EntityError>>
    + Send
    + Sync;

struct NamedChange {
    name: String,
    change: AnyChange,
}

#[derive(Clone)]
pub(super) struct Subscription {
    kind: String,
    /// `None` if a binding decodes the changes, from [`Job::next_change`].
    decode: Option<Arc<Decode>>,
    /// A subscribed name that no change of the entities has.
    pub(super) unknown_name: Option<String>,
}

impl Subscription {
    /// Whether this event of a definition stands for one of its types of change.
    pub(super) fn is_stored_as(&self, event: &str) -> bool {
        change_of_event(&self.kind, event).is_some()
    }
}

impl PartialEq for Subscription {
    fn eq(&self, other: &Self) -> bool {
        let address = |it: &Self| it.decode.as_ref().map(|decode| Arc::as_ptr(decode).cast::<()>());
        self.kind == other.kind && address(self) == address(other)
    }
}

impl Eq for Subscription {}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Subscription").field(&self.kind).finish()
    }
}

/// What a job knows of the changes in its transaction.
#[derive(Default)]
pub(super) struct Changes {
    /// The first unfinished part, if the worker subscribes to this transaction's kind.
    first: Option<usize>,
    /// All changes of the transaction, each with its entity's key.
    stored: Vec<(String, Bytes)>,
    /// The indices of the subscribed changes among those that this attempt has examined.
    subscribed: Vec<usize>,
    /// The indices and stored names of the others.
    others: Vec<(usize, String)>,
    /// The part that this attempt runs, and its entity's key.
    pub(super) chosen: Option<(Part, String)>,
    decoded: Option<AnyChange>,
    /// How the attempt ends, if its part is a change that this process does not subscribe to.
    pub(super) refusal: Option<Outcome>,
}

impl WorkerOptions {
    /// Makes a job of each change of these entities that has one of the names, or of every change if there are none.
    /// [`Job::change`] returns it. A name is that of an enum's variant as serde stores it, without a version like `.v2`.
    ///
    /// The changes of one transaction run one after another, each with its own [id](Job::id), attempts and result. The
    /// worker's [key](Self::key) is the entity's, unless you set another. A worker subscribes to one type of
    /// entities. A change that this program can't decode waits for a process that can, and uses no attempt.
    #[must_use]
    pub fn changes<E: Entity>(self, entities: &Entities<E>, names: &[&str]) -> Self
    where
        E::Change: Send + Sync + 'static,
    {
        let entities = Arc::new(entities.clone());
        let decode: Arc<Decode> = Arc::new(move |transaction, json| {
            let entities = entities.clone();
            Box::pin(async move {
                let change = entities.decode_in(transaction, json).await?;
                Ok(NamedChange { name: change_name::<E>(&change), change: Box::new(change) })
            })
        });
        let is_known =
            |name: &str| change_names::<E>().iter().any(|it| without_version(it) == name);
        let unknown_name = names.iter().find(|it| !is_known(it)).map(|it| (*it).to_owned());
        let kind = E::KIND.to_owned();
        self.subscribe(Subscription { kind, decode: Some(decode), unknown_name }, names)
    }

    /// Like [`Self::changes`], for a binding that calls [`Job::next_change`].
    #[doc(hidden)]
    #[must_use]
    pub fn changes_of_kind(self, kind: String, names: &[String]) -> Self {
        self.subscribe(Subscription { kind, decode: None, unknown_name: None }, names)
    }

    fn subscribe(self, subscription: Subscription, names: &[impl AsRef<str>]) -> Self {
        let kind = &subscription.kind;
        let all = names.is_empty().then_some(None);
        let types = names.iter().map(|name| Some(name.as_ref())).chain(all);
        let mut options =
            types.map(|name| change_event(kind, name)).fold(self.event(kind), Self::event);
        options.definition.selection.key.get_or_insert_with(|| key_label(0));
        options.subscriptions.push(subscription);
        options
    }

    fn subscription_to(&self, transaction: &Transaction) -> Option<&Subscription> {
        self.subscriptions.iter().find(|it| transaction.event() == Some(&it.kind))
    }
}

impl Store<'_> {
    /// Finds the first unfinished part of a job. Only a transaction with several changes needs a search.
    pub(super) async fn find_changes(
        &self,
        job: &Transaction,
        upto: Mark,
    ) -> Result<Changes, WorkerError> {
        let Some(Subscription { kind, .. }) = self.options.subscription_to(job) else {
            return Ok(Changes::default());
        };
        let mut first = 0;
        let stored = match keyed_changes(kind, job).await {
            Ok(stored) => stored,
            Err(error) => {
                let refusal = Some(Outcome::Unreadable(error.to_string()));
                return Ok(Changes { first: Some(first), refusal, ..Changes::default() });
            }
        };
        if stored.len() > 1 {
            let newest = self.history().after(job.id().mark()).upto(upto).newest_first().limit(1);
            let query = parts::query(&self.name, job.id());
            let found = self.client.history_with(self.partition, &query, newest).await?;
            if let Some(record) = found.transactions.first() {
                first = parts::first_unfinished(&record.view())
                    .map_err(self.unreadable(record.id()))?;
            }
        }
        Ok(Changes { first: Some(first), stored, ..Changes::default() })
    }
}

impl Job {
    /// The change that this job is for, if the worker [subscribes](WorkerOptions::changes) to entities of this type.
    /// [`Self::key`] is the key of its entity. It is `None` for a timer, a message or another event.
    pub fn change<E: Entity>(&self) -> Option<&E::Change>
    where
        E::Change: 'static,
    {
        let is_of_kind = self.transaction.event() == Some(E::KIND);
        self.changes.decoded.as_ref().filter(|_| is_of_kind)?.downcast_ref()
    }

    /// Whether the transaction has changes that the worker may subscribe to.
    #[doc(hidden)]
    pub fn has_changes(&self) -> bool {
        self.changes.first.is_some()
    }

    /// The next change that the caller has to decode, and to pass to [`Self::classify_change`]. An attempt needs only the
    /// changes up to the second subscribed one, which tells that its own part is not the last.
    #[doc(hidden)]
    pub fn next_change(&self) -> Option<Bytes> {
        let Changes { stored, subscribed, .. } = &self.changes;
        let next = stored.get(self.changes.next_index()?).filter(|_| subscribed.len() < 2);
        next.map(|(_, json)| json.clone())
    }

    /// Takes the stored name of that change, or `None` if this process subscribes to it.
    #[doc(hidden)]
    pub fn classify_change(&mut self, other_name: Option<String>) {
        let Some(index) = self.changes.next_index() else { return };
        match other_name {
            None => self.changes.subscribed.push(index),
            Some(name) => self.changes.others.push((index, name)),
        }
    }

    /// Returns whether this attempt is for the first of the subscribed changes. Otherwise the caller completes the job.
    #[doc(hidden)]
    pub fn choose_change(&mut self) -> bool {
        let Changes { first, stored, subscribed, others, chosen, refusal, .. } = &mut self.changes;
        let job = (self.transaction.id(), self.transaction.event().unwrap_or_default());
        let (first, planted) = (first.unwrap_or(0), self.handle.engine.client.planted);
        let indices = subscribed.iter().copied();
        match Part::choose(job, &self.definitions, first, indices, others, planted) {
            Ok(part) => *chosen = part.and_then(|it| Some((it, stored.get(it.index)?.0.clone()))),
            Err(outcome) => *refusal = Some(outcome),
        }
        chosen.is_some()
    }

    /// Decodes the job's change. Returns `None` if the attempt has ended, because it has nothing for the handler.
    pub(super) async fn with_change(mut self) -> Option<Self> {
        let subscription = self.handle.engine.options.subscription_to(&self.transaction);
        let Some(decode) = subscription.and_then(|it| it.decode.clone()) else { return Some(self) };
        while let Some(json) = self.next_change() {
            self.handle.is_cancellable = true;
            let decoded = decode(&self.transaction, &json).await;
            self.handle.is_cancellable = false;
            let NamedChange { name, change } = match decoded {
                Ok(decoded) => decoded,
                Err(error) => {
                    drop(self.handle.finish(Outcome::Unreadable(error.to_string())));
                    return None;
                }
            };
            let own = &self.handle.engine.options.definition.selection;
            let is_own = own.has_change(self.transaction.event().unwrap_or_default(), &name);
            if is_own {
                self.changes.decoded.get_or_insert(change);
            }
            self.classify_change((!is_own).then_some(name));
        }
        if !self.choose_change() {
            drop(self.complete(None));
            return None;
        }
        Some(self)
    }
}

impl Changes {
    fn next_index(&self) -> Option<usize> {
        Some(self.first? + self.subscribed.len() + self.others.len())
    }
}

/// See [`waltz_workers::queue::ReadChanges`].
pub(super) fn read_changes(data: &Bytes) -> Option<Vec<(u32, Option<String>)>> {
    Some(Batch::read(data).ok()?.iter().map(|it| (it.header, evident_name(&it.data))).collect())
}

/// Whether a transaction certainly has no change that a worker subscribes to. Without the entities' code, only the names
/// of changes in the default form can be told.
pub(super) async fn has_only_other_changes(selection: &Selection, job: &Transaction) -> bool {
    let Some(kind) = job.event().filter(|kind| selection.has_subscription(kind)) else {
        return false;
    };
    let is_other =
        |json: Bytes| evident_name(&json).is_some_and(|name| !selection.has_change(kind, &name));
    keyed_changes(kind, job).await.is_ok_and(|all| all.into_iter().all(|(_, json)| is_other(json)))
}

//! Appends that need searches of the log: those with a condition (`Client::append_unless`), and those that are
//! appended at most once per request name (`Client::append_once`).
//!
//! The server checks lock ids within its lock window. The client confirms each conflict against the log, because the
//! mark may be older than the window, or the id may be that of another key. If nothing matches, it sends the record
//! again with the mark up to which it has searched.
//!
//! A client remembers where the server's window began when it last refused a mark, and searches before it sends a record
//! with an older one. Concurrent appends share their searches (`shared_search.rs`).
//!
//! A plain append keeps its place among the client's appends, so the state machine decides when it is searched. Only
//! the search itself is here.
//!
//! All attempts of a named request write the same lock, so only the first one commits:
//!
//! ```text
//!  beginning          at                    end of the log
//!       │──────────────│──────────────────────│
//!       │── searched ──│── checked by locks ──│     any earlier attempt is in one of these ranges
//! ```
//!
//! Everything before `at` is committed, so no attempt can appear there later. In a log with a window for names, the
//! search leaves out trimmed transactions whose names have expired (`window.rs`).

mod lists;
mod lookup;
mod shared_search;
pub(crate) mod window;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use waltz_core_client::{Conflict, Draft, Searched};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;
use waltz_protocol::time::Time;

use self::lookup::{Found, Lookup};
use crate::connection::client::Client;
use crate::reading::newest::unread;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::context::{AppendRequest, EmptyCondition};
use crate::values::error::{AppendError, FeedError, OnceError, RefusedAppend};
use crate::values::planted::ClientBug;
use crate::values::request_name::RequestName;
use crate::writing::submission::Append;

/// How often an append is sent again with a newer mark, if the log grows faster than it is searched.
const NEWER_MARKS: usize = 8;
/// This keeps a query below its size limit.
const LOCKS_PER_SEARCH: usize = 1024;
const TOO_FAST: &str = "its mark is older than the server's lock window, and the log grows faster than it can be searched; append it again";

/// The result of [`Client::append_once`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendedOnce {
    /// The request's transaction, or the last one of its group.
    pub id: TransactionId,
    /// Whether an earlier attempt has appended it.
    pub is_repeated: bool,
}

impl AppendedOnce {
    fn repeated(id: TransactionId) -> Self {
        Self { id, is_repeated: true }
    }
}

impl Client {
    /// Appends a record or group, unless a transaction that matches `query` was committed after the mark `after`. Its
    /// write and read locks are checked against the same mark.
    ///
    /// The mark may be of any age. If the server's lock table no longer reaches back to it, the client searches the log
    /// and its archive, and then resends the record. The request's timeout covers the search.
    ///
    /// # Errors
    /// As for [`Self::append`]. [`AppendError::Conflict`] names a matching transaction. It is inexact only if the log
    /// can't be searched, was trimmed without an archive, or keeps growing faster than it is searched. A query
    /// without alternatives would protect nothing, and is refused.
    pub async fn append_unless(
        &self,
        partition: PartitionId,
        request: AppendRequest,
        query: &Query,
        after: Mark,
    ) -> Result<TransactionId, AppendError> {
        let append = ConditionalAppend::new(self, partition, request.at(after), None, Some(query))?;
        match append.run().await {
            Ok(appended) => Ok(appended.id),
            Err(OnceError::Append(error)) => Err(error),
            Err(OnceError::Search(_)) => unreachable!("only a named request fails for its search"),
        }
    }

    /// Appends a record or group at most once per request name, however many clients send it and however often.
    /// `unless` is a condition as in [`Self::append_unless`], from the request's [mark](AppendRequest::at) on.
    ///
    /// ```
    /// # use waltz_client::{AppendRequest, Client, PartitionId, RequestName};
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let payment = AppendRequest::new("25").event("paid");
    /// let name = RequestName::new("payment-17");
    /// let first = client.append_once(PartitionId(0), payment.clone(), name, None).await?;
    /// let second = client.append_once(PartitionId(0), payment, name, None).await?;
    /// assert!(second.is_repeated && second.id == first.id);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When the append fails, the log can't be searched for an earlier attempt, or its retention would lose request names.
    pub async fn append_once(
        &self,
        partition: PartitionId,
        request: AppendRequest,
        name: RequestName,
        unless: Option<&Query>,
    ) -> Result<AppendedOnce, OnceError> {
        ConditionalAppend::new(self, partition, request, Some(name), unless)?.run().await
    }

    /// Returns the transaction of a named request, or the last one of its group, if it was committed before this call.
    /// A service can so answer a retry before it decides. An attempt that is still in flight may commit afterwards, so
    /// the append or decision needs the name too.
    ///
    /// # Errors
    /// When the log can't be searched, or its retention would lose request names.
    pub async fn find_request(
        &self,
        partition: PartitionId,
        name: RequestName,
    ) -> Result<Option<TransactionId>, OnceError> {
        self.earlier_attempt(partition, &[name]).await
    }

    /// Searches for an earlier attempt of a decision, up to the end of the log. That includes the mark of any decision
    /// that has already run, and the write locks of the names cover the log after that mark.
    pub(crate) async fn earlier_attempt(
        &self,
        partition: PartitionId,
        names: &[RequestName],
    ) -> Result<Option<TransactionId>, OnceError> {
        for &RequestName { lock } in names {
            self.require_lasting_names(partition).await?;
            let end = self.end_of(partition).await.map_err(|it| OnceError::Search(unread(it)))?;
            let name = Some(Query::new().lock(lock));
            let lookup = Lookup { client: self, partition, name, conflicts: Vec::new() };
            let found = Box::pin(lookup.search(Mark::NONE, end, false)).await;
            if let Some(id) = found.map_err(OnceError::Search)?.request {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// Repeats a read that gets no answer within the client's `request_timeout`, for a caller that is willing to wait
    /// longer. The caller ends the wait at its deadline.
    pub(crate) async fn repeat_until<T, E: Classify, F: Future<Output = Result<T, E>>>(
        &self,
        deadline: Option<Time>,
        read: impl Fn() -> F,
    ) -> Result<T, E> {
        loop {
            let result = read().await;
            let is_unanswered = result.as_ref().is_err_and(|it| it.kind() == ErrorKind::TimedOut);
            if !is_unanswered || deadline.is_none_or(|deadline| deadline <= self.clock.now()) {
                return result;
            }
        }
    }

    /// Finds the committed attempts of several requests in the server's index, up to the end of the log.
    #[cfg(feature = "json")]
    pub(crate) async fn earlier_attempts(
        &self,
        partition: PartitionId,
        names: &[PartitionLocalLock],
    ) -> Result<crate::reading::search::History, OnceError> {
        self.require_lasting_names(partition).await?;
        let query = names
            .iter()
            .map(|name| Query::new().lock(*name))
            .reduce(Query::or)
            .expect("there is a name");
        let search = |from| {
            self.history_with(
                partition,
                &query,
                crate::reading::history::HistoryOptions::new().after(from),
            )
        };
        self.search_unexpired(partition, Mark::NONE, search).await.map_err(OnceError::Search)
    }

    /// Returns whether a transaction between two marks has changed a lock that the draft checks, or matches `unless`.
    pub(crate) async fn has_conflict(
        &self,
        partition: PartitionId,
        draft: &Draft,
        unless: Option<&Query>,
        after: Mark,
        upto: Mark,
    ) -> Result<bool, OnceError> {
        if unless.is_none() && draft.members().any(|member| member.labels.has_condition()) {
            return Err(AppendError::invalid(
                "a tried decision has to give its condition to `unless`",
            )
            .into());
        }
        let lookup = Lookup {
            client: self,
            partition,
            name: None,
            conflicts: conflict_queries(draft.checked_locks(), unless),
        };
        let found = Box::pin(lookup.search(after, upto, false)).await;
        Ok(found.map_err(OnceError::Search)?.conflict.is_some())
    }

    /// Searches from `after` to the end of the log for a change of one of a plain append's checked locks.
    pub(crate) async fn search_conflicts(
        &self,
        partition: PartitionId,
        locks: Vec<PartitionLocalLock>,
        after: Mark,
    ) -> Result<Searched, FeedError> {
        let conflicts = conflict_queries(locks, None);
        let lookup = Lookup { client: self, partition, name: None, conflicts };
        let found = Box::pin(lookup.search(after, after, true)).await?;
        Ok(match found.conflict {
            Some((id, lock)) => Searched::Conflict(Conflict { id, lock, exact: true }),
            None => Searched::Clear(found.upto),
        })
    }
}

/// Returns queries for the transactions that conflict with checked locks, or match a condition.
fn conflict_queries(
    locks: impl IntoIterator<Item = PartitionLocalLock>,
    unless: Option<&Query>,
) -> Vec<Query> {
    let locks = Vec::from_iter(locks);
    let any_of = |some: &[_]| some.iter().copied().map(Query::conflicting).reduce(Query::or);
    locks.chunks(LOCKS_PER_SEARCH).filter_map(any_of).chain(unless.cloned()).collect()
}

/// Each partition's newest inexact conflict. The server's lock window probably does not reach further back.
#[derive(Default)]
struct WindowStarts(Mutex<BTreeMap<PartitionId, Mark>>);

impl WindowStarts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Mark>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

type Outcome = Result<AppendedOnce, OnceError>;

/// One append, which may have a request name and a condition. Several can be sent together, in order.
#[derive(Debug)]
pub struct ConditionalAppend<'a> {
    lookup: Lookup<'a>,
    request: AppendRequest,
    has_condition: bool,
    /// Whether conflicts are confirmed here, and not by the state machine.
    confirms: bool,
    deadline: Option<Time>,
    /// How often it was sent again with a newer mark.
    resent: usize,
}

impl<'a> ConditionalAppend<'a> {
    /// Without a name and a condition, it is a plain append.
    ///
    /// # Errors
    /// When the condition is empty, or the request needs a mark and has none.
    pub fn new(
        client: &'a Client,
        partition: PartitionId,
        mut request: AppendRequest,
        name: Option<RequestName>,
        unless: Option<&Query>,
    ) -> Result<Self, AppendError> {
        request.check()?;
        let conflicts = conflict_queries(request.draft.checked_locks(), unless);
        if let Some(query) = unless {
            EmptyCondition::check(query).map_err(AppendError::invalid)?;
            if request.at.is_none() {
                return Err(AppendError::invalid(
                    "a condition needs `at`, the mark of what was read",
                ));
            }
            request.draft.labels.add_condition(query);
        }
        if let Some(RequestName { lock }) = name {
            // If only the name is checked, the lock table can check all of its range.
            let applied = || client.high_water_mark(partition).unwrap_or(Mark::NONE);
            let at = request
                .at
                .unwrap_or_else(|| if conflicts.is_empty() { Mark::NONE } else { applied() });
            request = AppendRequest { is_named: true, ..request.write_lock(lock).at(at) };
        }
        Ok(Self {
            lookup: Lookup {
                client,
                partition,
                name: name.map(|name| Query::new().lock(name.lock)),
                conflicts,
            },
            has_condition: unless.is_some(),
            confirms: name.is_some() || unless.is_some(),
            deadline: request.limits.timeout.map(|timeout| client.clock().now() + timeout),
            resent: 0,
            request,
        })
    }

    /// Gives up a plain append's place in the order of the client's appends. If it needs a search, the others then
    /// don't wait for that. This suits a client that unrelated callers share.
    #[must_use]
    pub fn unordered(self) -> Self {
        Self { confirms: true, ..self }
    }

    /// Appends the record, unless an earlier attempt is found.
    ///
    /// # Errors
    /// As for [`Client::append_once`].
    pub async fn run(mut self) -> Result<AppendedOnce, OnceError> {
        let mut outcome = match self.look_back().await {
            None => self.catch_up().await,
            ended => ended,
        };
        loop {
            match outcome {
                Some(outcome) => return outcome,
                None => outcome = self.judge(self.send().await).await,
            }
        }
    }

    /// Searches for an earlier attempt before the request's mark. Returns an outcome if nothing is to be sent.
    async fn look_back(&self) -> Option<Outcome> {
        let earlier = self.attempt_before_mark().await.transpose()?;
        Some(earlier.map(AppendedOnce::repeated))
    }

    async fn attempt_before_mark(&self) -> Result<Option<TransactionId>, OnceError> {
        let Lookup { client, partition, .. } = self.lookup;
        let Some(at) = self.request.at.filter(|_| self.lookup.name.is_some()) else {
            return Ok(None);
        };
        let lasting = || async {
            Ok(client.repeat_until(self.deadline, || client.require_lasting_names(partition)).await)
        };
        self.in_time(lasting).await.map_err(OnceError::Search)??;
        if at == Mark::NONE || client.planted.has(ClientBug::SkipRequestSearch) {
            return Ok(None);
        }
        let lookup =
            Lookup { conflicts: Vec::new(), name: self.lookup.name.clone(), ..self.lookup };
        let found = self.in_time(|| Box::pin(lookup.search(Mark::NONE, at, false))).await;
        Ok(found.map_err(OnceError::Search)?.request)
    }

    /// The range between the request's mark and the start of the server's lock window, if the mark is older.
    fn gap(&self) -> Option<(Mark, Mark)> {
        let Lookup { client, partition, ref name, ref conflicts } = self.lookup;
        let is_checked = name.is_some() || !conflicts.is_empty();
        let at = self.request.at.filter(|_| self.confirms && is_checked)?;
        let start = client.shared.extensions.get::<WindowStarts>().lock().get(&partition).copied();
        Some((at, start.filter(|start| at < *start)?))
    }

    /// Advances a mark that is older than the server's lock window, which saves a refused send. Returns an outcome if it
    /// finds an earlier attempt. After a conflict or a failed search the mark stays, and the server has the first word.
    async fn catch_up(&mut self) -> Option<Outcome> {
        let (at, start) = self.gap()?;
        let found = self.in_time(|| Box::pin(self.lookup.search(at, start, true))).await.ok()?;
        self.request.at = found.clear_upto().or(self.request.at);
        found.request.map(|id| Ok(AppendedOnce::repeated(id)))
    }

    fn send(&self) -> Append {
        let Lookup { client, partition, .. } = self.lookup;
        let mut request = AppendRequest { accepts_inexact: self.confirms, ..self.request.clone() };
        request.limits.timeout = self.deadline.map(|deadline| deadline.since(client.clock().now()));
        client.append(partition, request)
    }

    /// Checks a reported conflict against the log. Returns `None` after a false positive: the record then has a newer
    /// mark, and is to be sent again.
    async fn judge(&mut self, sent: Result<TransactionId, AppendError>) -> Option<Outcome> {
        let Lookup { client, partition, .. } = self.lookup;
        let is_named = self.lookup.name.is_some();
        let is_plain = !is_named && !self.has_condition;
        let (at, conflict) = match (sent, self.request.at) {
            (Ok(id), _) => return Some(Ok(AppendedOnce { id, is_repeated: false })),
            (Err(AppendError::Conflict { id, lock, exact }), Some(at))
                if self.confirms && !(is_plain && exact) =>
            {
                (at, Conflict { id, lock, exact })
            }
            (Err(error), _) => return Some(Err(error.into())),
        };
        let Conflict { id, lock, exact } = conflict;
        if !exact {
            client.shared.extensions.get::<WindowStarts>().lock().insert(partition, id.mark());
        }
        let error = match self.in_time(|| Box::pin(self.lookup.explain(at, conflict))).await {
            Ok(Found { request: Some(id), .. }) => return Some(Ok(AppendedOnce::repeated(id))),
            Ok(Found { conflict: Some((id, lock)), .. }) => {
                AppendError::Conflict { id, lock, exact: true }
            }
            Ok(Found { upto, may_conflict: false, .. }) if self.resent < NEWER_MARKS => {
                self.resent += 1;
                self.request.at = Some(upto);
                return None;
            }
            Err(error) if is_named => return Some(Err(OnceError::Search(error))),
            Err(FeedError::TimedOut(reason))
                if !client.planted.has(ClientBug::ConflictNeedsFetch) =>
            {
                AppendError::TimedOut { partition, reason }
            }
            Err(error) if is_plain => AppendError::Refused(RefusedAppend::Unchecked(error)),
            Ok(_) if is_plain => AppendError::Refused(RefusedAppend::Outrun(TOO_FAST)),
            Ok(_) | Err(_) => AppendError::Conflict { id, lock, exact: false },
        };
        Some(Err(error.into()))
    }

    async fn in_time<T, F: Future<Output = Result<T, FeedError>>>(
        &self,
        search: impl Fn() -> F,
    ) -> Result<T, FeedError> {
        let client = self.lookup.client;
        let search = client.repeat_until(self.deadline, search);
        let Some(deadline) = self.deadline else { return search.await };
        client.within(deadline.since(client.clock().now()), search).await?.unwrap_or_else(|| {
            let reason = "the append's timeout passed while the log was searched";
            Err(FeedError::TimedOut(match client.shared.denial(self.lookup.partition) {
                Some(denial) => format!("{reason}: {denial}"),
                None => reason.to_owned(),
            }))
        })
    }
}

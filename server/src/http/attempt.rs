//! Idempotent appends over HTTP: a transaction is appended at most once per request name.
//!
//! A caller whose connection breaks may retry, possibly at another node. All attempts write the same lock, which is
//! derived from the request name. The first attempt commits. Later attempts conflict on that lock, and the conflict is
//! reported as success.
//!
//! ```text
//!   made_at           at                    end of the log
//!  ─────│──────────────│──────────────────────│
//!       │── searched ──│── checked by locks ──│     any earlier attempt is in one of these ranges
//! ```
//!
//! Marks only grow, and everything before `at` is committed, so no attempt can appear there later. If `at` is older
//! than the lock table's window, the log is also searched after `at`.

use std::time::Duration;

use axum::http::StatusCode;
use serde::Serialize;
use tokio::time::Instant;
use waltz_client::{
    AppendError, ClientError, LockId, Mark, PartitionId, Query, Resolution, Transaction,
    TransactionId,
};

use super::append_request::Wanted;
use super::callers::Caller;
use super::history::PartitionReader;
use super::log::{look_up, scan};
use super::refusal::{Conflict, Refusal};

/// How long to try. Who asks is told after that, so that they can ask again.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

/// A transaction in the log, as its caller is told.
#[derive(Debug, Serialize)]
pub(super) struct InLog {
    partition: u32,
    pub(super) id: u64,
    /// The id of the log that it is in.
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<String>,
    /// Whether an earlier attempt of the same request appended it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    repeated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Appended {
    id: TransactionId,
    is_repeated: bool,
}

/// Appends a transaction, or finds it appended, and says in which log.
///
/// # Errors
/// Why it is not in the log; or, with the status 504, that nobody knows.
pub(super) async fn append(
    caller: &Caller,
    partition: PartitionId,
    wanted: &Wanted,
) -> Result<InLog, Refusal> {
    let attempt = Attempt::prepare(caller, partition, wanted, Instant::now() + PATIENCE).await?;
    let first = attempt.send().await?;
    attempt.settle(first).await
}

/// One transaction of a caller. Its steps are apart so that many can be sent together, in their order.
pub(super) struct Attempt<'a> {
    caller: &'a Caller,
    partition: PartitionId,
    wanted: &'a Wanted,
    until: Instant,
    at: Option<Mark>,
    log: Option<String>,
    /// Where an earlier attempt of the request stands, if that is before `at`.
    found: Option<TransactionId>,
}

/// What came of sending a transaction once.
pub(super) struct Sent(Result<Appended, Obstacle>);

/// What stands against a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Obstacle {
    id: TransactionId,
    lock: LockId,
    exact: bool,
}

impl<'a> Attempt<'a> {
    /// Does all that has to be done before the transaction is sent.
    ///
    /// # Errors
    /// When it is over a limit, its marks are not of this log, or the log can't be searched.
    pub(super) async fn prepare(
        caller: &'a Caller,
        partition: PartitionId,
        wanted: &'a Wanted,
        until: Instant,
    ) -> Result<Self, Refusal> {
        wanted.check_size(caller.record_limit)?;
        let mut attempt =
            Self { caller, partition, wanted, until, at: None, log: None, found: None };
        attempt.time_left()?;
        let (log, _) = caller.follow(partition).await?;
        let mut history = PartitionReader::new(caller, partition, log, false);
        if let Some(at) = wanted.at {
            attempt.at = Some(history.take(at).await?);
        }
        if let (Some(request), Some(at)) = (wanted.request, attempt.at) {
            let made_at = history.take(request.made_at).await?;
            attempt.found = attempt.search(request.lock, made_at, at).await?.request;
        }
        attempt.log = history.log();
        Ok(attempt)
    }

    /// Sends the transaction when this is first polled, unless it was found.
    ///
    /// # Errors
    /// As [`append`].
    pub(super) async fn send(&self) -> Result<Sent, Refusal> {
        Ok(Sent(match self.found {
            Some(id) => Ok(Appended { id, is_repeated: true }),
            None => self.once(self.at).await?.map(|id| Appended { id, is_repeated: false }),
        }))
    }

    /// Finds out what it means if something stood against it.
    ///
    /// # Errors
    /// As [`append`].
    pub(super) async fn settle(&self, Sent(sent): Sent) -> Result<InLog, Refusal> {
        let appended = match (sent, self.wanted.request, self.at) {
            (Ok(appended), ..) => appended,
            (Err(standing), Some(request), Some(at)) => {
                self.named(request.lock, at, standing).await?
            }
            (Err(standing), ..) => return Err(self.refuse(&standing)),
        };
        let Appended { id, is_repeated } = appended;
        let (partition, log) = (self.partition.0, self.log.clone());
        Ok(InLog { partition, id: id.0, log, repeated: is_repeated })
    }

    /// Goes on with what has a name, and was refused at a mark.
    async fn named(
        &self,
        name: LockId,
        mut at: Mark,
        mut standing: Obstacle,
    ) -> Result<Appended, Refusal> {
        let repeated = |id| Ok(Appended { id, is_repeated: true });
        loop {
            if standing.exact && standing.lock == name {
                return repeated(standing.id);
            }
            self.time_left()?;
            // Only the newest change is told of, and the request may stand before it.
            let searched = standing.id.mark();
            match self.search(name, at, searched).await? {
                SearchOutcome { request: Some(id), .. } => return repeated(id),
                SearchOutcome { changed: Some(standing), .. } => return Err(self.refuse(&standing)),
                // A false-positive conflict: no lock has changed up to that mark.
                SearchOutcome { .. } => at = searched,
            }
            standing = match self.once(Some(at)).await? {
                Ok(id) => return Ok(Appended { id, is_repeated: false }),
                Err(standing) => standing,
            };
        }
    }

    fn time_left(&self) -> Result<Duration, Refusal> {
        match self.until.saturating_duration_since(Instant::now()) {
            Duration::ZERO => Err(Refusal::later("the transaction could not be appended in time")),
            left => Ok(left),
        }
    }

    /// Looks for the request, and for changes of the transaction's locks.
    async fn search(
        &self,
        name: LockId,
        after: Mark,
        upto: Mark,
    ) -> Result<SearchOutcome, Refusal> {
        let checked = self.wanted.locks.iter().filter(|(kind, _)| kind.checks());
        let checked = checked.map(|(_, lock)| Query::new().lock(*lock));
        let unless = self.wanted.unless.iter().map(|(query, _)| query.clone());
        let (request, against) = (Query::new().lock(name), checked.chain(unless).reduce(Query::or));
        let mut found = SearchOutcome::default();
        let mut see = |transaction: &Transaction| {
            let id = transaction.id();
            if transaction.matches(&request) {
                found.request = Some(id);
            }
            if let Some(lock) = against.as_ref().and_then(|query| transaction.conflict_with(query))
            {
                let newest = found.changed.filter(|known| known.id > id);
                found.changed = newest.or(Some(Obstacle { id, lock, exact: true }));
            }
        };
        let queries = [Some(&request), against.as_ref()].into_iter().flatten().collect();
        if let Some(newest) =
            look_up(&self.caller.client, self.partition, after, upto, queries).await
        {
            newest.iter().for_each(&mut see);
            return Ok(found);
        }
        scan(&self.caller.client, self.partition, after, upto, see).await.map_err(
            |mut refusal| {
                if refusal.status == StatusCode::GONE {
                    let name = "it is no longer possible to check whether this request was already appended";
                    refusal.body.error = format!("{name}: {}", refusal.body.error);
                }
                refusal
            },
        )?;
        Ok(found)
    }

    /// Appends once: the id, or what stands against it.
    async fn once(&self, at: Option<Mark>) -> Result<Result<TransactionId, Obstacle>, Refusal> {
        // What got lost is sent again, with the same mark.
        let request = self.wanted.at(at).retries(u32::MAX).timeout(self.time_left()?);
        let (client, partition) = (&self.caller.client, self.partition);
        let appended = match (&self.wanted.unless, at) {
            (Some((query, _)), Some(at)) => {
                client.append_unless(partition, request, query, at).await
            }
            _ => client.append(partition, request).await,
        };
        match appended {
            Ok(id) => Ok(Ok(id)),
            Err(AppendError::Conflict { id, lock, exact }) => Ok(Err(Obstacle { id, lock, exact })),
            Err(AppendError::InDoubt(in_doubt)) => {
                match self.caller.client.outcome_of(&in_doubt).await {
                    Ok(Resolution::Committed(id)) => Ok(Ok(id)),
                    Ok(Resolution::NotCommitted) => {
                        Err(Refusal::later("the transaction got lost, and is not in the log"))
                    }
                    Err(error) => Err(self.doubt(&error)),
                }
            }
            Err(AppendError::Abandoned) => Err(self.doubt(&ClientError::Closed)),
            Err(error) => Err(error.into()),
        }
    }

    fn doubt(&self, error: &ClientError) -> Refusal {
        match self.wanted.request {
            Some(_) => Refusal::later(format_args!(
                "it is not known yet whether the transaction is in the log: {error}; send it again as it \
                 is, and it is appended once"
            )),
            None => Refusal::new(
                StatusCode::GATEWAY_TIMEOUT,
                format_args!(
                    "it is not known whether the transaction is in the log: {error}; check the log \
                     before you retry. Set `request` to make retries safe"
                ),
            ),
        }
    }

    fn refuse(&self, Obstacle { id, lock, exact }: &Obstacle) -> Refusal {
        let is_checked = self.wanted.locks.iter().any(|(kind, its)| kind.checks() && its == lock);
        let is_matched = self.wanted.unless.is_some() && !is_checked;
        let (lock, exact) = (self.wanted.name_of(*lock), *exact);
        let what = match (is_matched, exact) {
            (false, true) => format!("{lock} was changed by transaction {id}"),
            (false, false) => format!("{lock} may have been changed up to transaction {id}"),
            (true, true) => format!("transaction {id} matches `unless`"),
            (true, false) => format!("a transaction up to {id} may match `unless`"),
        };
        let error = format!("{what}; apply that first, and compute again");
        let mut refusal = Refusal::new(StatusCode::CONFLICT, error);
        refusal.body.conflict = Some(Conflict { id: id.0, lock, exact });
        refusal
    }
}

/// What a search found.
#[derive(Debug, Default)]
struct SearchOutcome {
    /// The transaction of the request.
    request: Option<TransactionId>,
    /// The newest change of a lock that is checked.
    changed: Option<Obstacle>,
}

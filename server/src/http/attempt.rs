//! Performs the append of an HTTP request through the client, and translates its outcome into a status.

use std::time::Duration;

use axum::http::StatusCode;
use serde::Serialize;
use tokio::time::Instant;
use waltz_client::errors::{AppendError, ClientError, FetchError, OnceError};
use waltz_client::{
    AppendRequest, AppendedOnce, ConditionalAppend, CreationId, LockId, PartitionId, Query,
    Resolution, TransactionId,
};

use super::append_request::Wanted;
use super::callers::Caller;
use super::history::PartitionReader;
use super::refusal::{Conflict, Refusal};
use super::request_names::RequestName;

/// How long to try. Who asks is told after that, so that they can ask again.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// A transaction in the log, as its caller is told.
#[derive(Debug, Clone, Serialize)]
pub(super) struct InLog {
    partition: u32,
    pub(super) id: u64,
    /// The id of the log that it is in.
    log: String,
    /// Whether an earlier attempt of the same request appended it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    repeated: bool,
    /// Says that this request could not be compared with its first attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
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
    let members = std::slice::from_ref(wanted);
    let (attempt, append) =
        Attempt::prepare(caller, partition, members, Instant::now() + TIMEOUT).await?;
    // Other requests share the caller's client, and must not wait for this one's search.
    attempt.settle(append.unordered().run().await).await
}

/// Translates the outcome of one transaction or atomic group of a caller.
pub(super) struct Attempt<'a> {
    caller: &'a Caller,
    partition: PartitionId,
    members: &'a [Wanted],
    log: CreationId,
}

type Outcome = Result<AppendedOnce, OnceError>;

impl<'a> Attempt<'a> {
    /// Builds the append, for the caller to run. `members` is not empty, and at most one has a request name.
    ///
    /// # Errors
    /// When it is over a limit, or its marks are not of this log.
    pub(super) async fn prepare(
        caller: &'a Caller,
        partition: PartitionId,
        members: &'a [Wanted],
        until: Instant,
    ) -> Result<(Self, ConditionalAppend<'a>), Refusal> {
        members.iter().try_for_each(|wanted| wanted.check_size(caller.record_limit))?;
        time_left(until)?;
        let (log, _) = caller.follow(partition).await?;
        let mut history = PartitionReader::new(caller, partition, log, false);
        let mut requests = Vec::new();
        for wanted in members {
            requests.push(match wanted.at {
                Some(at) => wanted.to_request().at(history.take(at).await?),
                None => wanted.to_request(),
            });
        }
        let name = members.iter().find_map(|wanted| Some(wanted.request?.name));
        let request =
            requests.into_iter().reduce(AppendRequest::followed_by).expect("there is a member");
        // What got lost is sent again, with the same mark.
        let request = request.retries(u32::MAX).timeout(time_left(until)?);
        let unless = members
            .iter()
            .filter_map(|wanted| Some(wanted.unless.as_ref()?.0.clone()))
            .reduce(Query::or);
        let append =
            ConditionalAppend::new(&caller.client, partition, request, name, unless.as_ref())?;
        Ok((Self { caller, partition, members, log }, append))
    }

    /// Explains a conflict, and resolves an outcome in doubt.
    ///
    /// # Errors
    /// As [`append`].
    pub(super) async fn settle(&self, outcome: Outcome) -> Result<InLog, Refusal> {
        let AppendedOnce { id, is_repeated } = match outcome {
            Ok(appended) => appended,
            Err(OnceError::Append(AppendError::Conflict { id, lock, exact })) => {
                return Err(self.refuse(id, lock, exact));
            }
            Err(OnceError::Append(AppendError::InDoubt(in_doubt))) => {
                match self.caller.client.outcome_of(&in_doubt).await {
                    Ok(Resolution::Committed(id)) => AppendedOnce { id, is_repeated: false },
                    Ok(Resolution::NotCommitted) => {
                        return Err(Refusal::later(
                            "the transaction got lost, and is not in the log",
                        ));
                    }
                    Err(error) => return Err(self.doubt(&error)),
                }
            }
            Err(OnceError::Append(AppendError::Abandoned)) => {
                return Err(self.doubt(&ClientError::Closed));
            }
            Err(error) => return Err(error.into()),
        };
        let warning = match self.members.iter().find_map(|wanted| wanted.request) {
            Some(name) if is_repeated && name.is_header => {
                self.compare_with_first_attempt(id, name).await?
            }
            _ => None,
        };
        Ok(InLog {
            partition: self.partition.0,
            id: id.0,
            log: self.log.to_string(),
            repeated: is_repeated,
            warning,
        })
    }

    /// Refuses a reused key, whose transaction would be dropped. Returns a warning if the first attempt was trimmed.
    async fn compare_with_first_attempt(
        &self,
        id: TransactionId,
        name: RequestName,
    ) -> Result<Option<String>, Refusal> {
        match self.difference_from(id, name).await {
            Ok(None) => Ok(None),
            Ok(Some(difference)) => Err(Refusal::wrong(format_args!(
                "this Idempotency-Key is already committed as transaction {}, with {difference}, so nothing \
                 was appended; give each append its own key, or use `request` if retries may differ",
                id.0
            ))),
            Err(error @ FetchError::Trimmed { .. }) => {
                Ok(Some(format!("could not compare with the first attempt: {error}")))
            }
            Err(error) => Err(Refusal::later(format_args!(
                "this Idempotency-Key is already committed as transaction {}, which could not be compared with \
                 this request: {error}; send it again",
                id.0
            ))),
        }
    }

    /// Names a part in which the members differ from the committed transaction or group that ends with `last`.
    async fn difference_from(
        &self,
        last: TransactionId,
        name: RequestName,
    ) -> Result<Option<&'static str>, FetchError> {
        let fetch = |id| self.caller.client.fetch(self.partition, TransactionId(id));
        let first = fetch(last.0).await?.group().map_or(last, |ids| *ids.start());
        if last.0 - first.0 + 1 != self.members.len() as u64 {
            return Ok(Some("another number of transactions"));
        }
        for (wanted, id) in self.members.iter().zip(first.0..) {
            let committed = fetch(id).await?;
            let data = committed.bytes().await?;
            if let Some(difference) = wanted.difference_from(&committed, &data, name) {
                return Ok(Some(difference));
            }
        }
        Ok(None)
    }

    /// Like [`Self::settle`], with a result for each member. A repeated group gets the members of its first attempt,
    /// whose number may differ.
    ///
    /// # Errors
    /// As [`append`].
    pub(super) async fn settle_members(&self, outcome: Outcome) -> Result<Vec<InLog>, Refusal> {
        let last = self.settle(outcome).await?;
        let first = if last.repeated && self.members.len() > 1 {
            let stored = self.caller.client.fetch(self.partition, TransactionId(last.id)).await?;
            stored.group().map_or(last.id, |ids| ids.start().0)
        } else {
            last.id.saturating_sub(self.members.len() as u64 - 1)
        };
        Ok((first..=last.id).map(|id| InLog { id, ..last.clone() }).collect())
    }

    fn doubt(&self, error: &ClientError) -> Refusal {
        match self.members.iter().find_map(|wanted| wanted.request) {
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

    fn refuse(&self, id: TransactionId, lock: LockId, exact: bool) -> Refusal {
        let is_checked = self.members.iter().any(|wanted| wanted.checks(lock));
        let is_matched = self.members.iter().any(|wanted| wanted.unless.is_some()) && !is_checked;
        let name = self.members.iter().find_map(|wanted| wanted.name_of(lock));
        let lock = name.map_or_else(|| lock.to_string(), str::to_owned);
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

fn time_left(until: Instant) -> Result<Duration, Refusal> {
    match until.saturating_duration_since(Instant::now()) {
        Duration::ZERO => Err(Refusal::later("the transaction could not be appended in time")),
        left => Ok(left),
    }
}

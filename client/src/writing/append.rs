//! The calls that append prepared records, and resolve attempts in doubt.

use waltz_core_client::gate::{Entrance, is_of_application};
use waltz_core_client::{Answer, InDoubt, Resolution, Unanswered};
use waltz_protocol::id::PartitionId;
use waltz_protocol::limits::Limits;

use crate::connection::channel::call::{Appended, Call, Question, ask};
use crate::connection::channel::permits::Admitted;
use crate::connection::client::Client;
use crate::connection::telemetry::{CallKind, append_span};
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, ClientError, RefusedAppend};
use crate::values::gate::Facts;
use crate::values::trial::Trial;
use crate::writing::submission::Append;

/// # Appending records
impl Client {
    /// Appends one record, by default with a single attempt. Appends to one partition commit in call order, also
    /// through failovers and retries, so you can start many before awaiting the first. One that fails does not stop
    /// those after it. A record with a write or read lock needs [a mark](AppendRequest::at).
    ///
    /// A conflict is always exact. If the mark is older than the server's lock window, the client searches the log and
    /// its archive, and later calls for the partition wait meanwhile. The append fails with
    /// [`RefusedAppend::Unchecked`] if that history is gone.
    ///
    /// Dropping the [`Append`] cancels it, but a record that was already sent may still commit. [`Append::detach`] lets
    /// it continue.
    pub fn append(&self, partition: PartitionId, request: AppendRequest) -> Append {
        if let Err(error) = self.check_append(&request) {
            return Append::ended(error);
        }
        let admitted = self.shared.permits.admit(request.draft.data_bytes(), &self.calls);
        self.append_within(admitted, partition, request)
    }

    /// Like [`Self::append`], but waits instead of failing while
    /// [`ClientConfig::max_pending`](crate::ClientConfig::max_pending) or
    /// [`ClientConfig::max_pending_bytes`](crate::ClientConfig::max_pending_bytes) is reached.
    pub async fn append_when_ready(
        &self,
        partition: PartitionId,
        mut request: AppendRequest,
    ) -> Append {
        if let Err(error) = self.check_append(&request) {
            return Append::ended(error);
        }
        // Take the mark before waiting: the caller has not seen transactions that are applied during the wait.
        request.at = request.at.or_else(|| self.high_water_mark(partition));
        let admitted =
            self.shared.permits.admit_when_ready(request.draft.data_bytes(), &self.calls);
        self.append_within(admitted.await, partition, request)
    }

    /// Fails if the request is invalid, or does not pass the gate.
    #[inline]
    fn check_append(&self, request: &AppendRequest) -> Result<(), AppendError> {
        request.check()?;
        let facts = Facts { is_named: request.is_named, ..Facts::default() };
        let checked =
            self.shared.gate().for_caller().check(request.entrance, &request.draft, facts);
        Ok(checked.inspect_err(|_| self.shared.telemetry.turned_away(CallKind::Append))?)
    }

    #[inline]
    fn append_within(
        &self,
        admitted: Admitted,
        partition: PartitionId,
        request: AppendRequest,
    ) -> Append {
        if self.has_trials()
            && let Err(nested) = Trial::refuse_nested(self.id)
        {
            return Append::ended(AppendError::invalid(nested));
        }
        let is_counted =
            request.entrance != Entrance::Forwarded && is_of_application(&request.draft);
        let (waiter, end) = match admitted {
            Ok(ends) => ends,
            Err(pending) => {
                if is_counted {
                    self.shared.telemetry.turned_away(CallKind::Append);
                }
                return Append::ended(self.no_room(request.draft.data_bytes(), pending));
            }
        };
        // The mark is taken now: a later one could hide a change the caller has not seen.
        let at = request.at.or_else(|| self.high_water_mark(partition));
        let AppendRequest { draft, mut limits, accepts_inexact, .. } = request;
        limits.searches = !accepts_inexact && draft.checks_locks();
        let span = append_span(partition, end.call());
        let span = (!span.is_disabled()).then(|| Box::new(span));
        let append = Appended { waiter, span, is_counted };
        match self.calls.send(Call::Append { partition, draft, at, limits, append }) {
            Ok(()) => Append::waiting(end),
            Err(_) => Append::ended(AppendError::Closed),
        }
    }

    /// The error for an append of `bytes` bytes that was not admitted.
    #[cold]
    fn no_room(&self, bytes: usize, pending: usize) -> AppendError {
        if bytes > Limits::WIDEST.record as usize {
            return AppendError::Refused(RefusedAppend::TooLarge(bytes));
        }
        let could_fit = bytes <= self.shared.permits.most_bytes();
        AppendError::Refused(RefusedAppend::TooManyPending(if could_fit { pending } else { 0 }))
    }

    /// Determines whether an attempt that ended in doubt was committed. The attempt may come from this client, another
    /// client, or an earlier process that saved its [`InDoubt`]. The call waits until the attempt is decided, so the
    /// answer is final.
    ///
    /// Asking about another client's attempt fences that client's mount of the partition. If it is still running, it
    /// mounts again, and its appends in flight are either committed or lost, as after a broken connection.
    ///
    /// # Errors
    /// [`ClientError::TimedOut`] if there is no answer in time; you can call again. [`ClientError::Trimmed`] if that
    /// part of the log was trimmed. [`ClientError::OtherCluster`] if the attempt was sent to another cluster.
    ///
    /// ```
    /// # use waltz_client::errors::{AppendError, ClientError};
    /// # use waltz_client::{AppendRequest, Client, PartitionId, Resolution};
    /// # async fn example(client: Client, other: Client) -> Result<(), ClientError> {
    /// let append = client.append(PartitionId(0), AppendRequest::new("data"));
    /// client.close().await;
    /// if let Err(AppendError::InDoubt(in_doubt)) = append.await {
    ///     match other.outcome_of(&in_doubt).await? {
    ///         Resolution::Committed(id) => println!("committed as {id}"),
    ///         Resolution::NotCommitted => println!("to be appended again"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn outcome_of(&self, in_doubt: &InDoubt) -> Result<Resolution, ClientError> {
        let answer = match ask(&self.calls, Question::Resolve(*in_doubt)).await {
            Err(Unanswered::Forgotten) => ask(&self.calls, Question::Seek(*in_doubt)).await,
            known => known,
        };
        match answer? {
            Answer::Resolved(resolution) => Ok(resolution),
            other => unreachable!("expected a resolution, got {other:?}"),
        }
    }
}

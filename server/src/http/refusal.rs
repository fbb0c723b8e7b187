//! HTTP error responses: maps client and cluster errors to a status code and a JSON body.

use std::fmt::{self, Display, Write};

use axum::http::header::{CONNECTION, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use waltz_admin::command::exit::explain;
use waltz_admin::values::log_mark::{AmbiguousMark, FeedFailure};
use waltz_client::Mark;
use waltz_client::classify::{Classify, ErrorKind};
use waltz_client::errors::{
    AccessRefusal, AppendError, AppendRefusal, ClientError, ConnectError, FeedError, FetchError,
    OnceError, Refusal as Greeting, RefusedAppend,
};
use waltz_client::operator::OperateError;

/// Seconds after which to ask again what can't be answered now.
const SOON: &str = "1";
/// How many bytes of its beginning and of its end a long error text keeps.
const KEPT_BYTES: usize = 1024;

/// Why a request is not done.
#[derive(Debug, Clone)]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    /// Whether the same request may succeed in a moment, and does no harm if it is sent again.
    pub(super) passes: bool,
    pub(super) body: Box<Body>,
}

/// What is said of it.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Body {
    pub(super) error: String,
    /// The transaction to apply before another try.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) conflict: Option<Conflict>,
    /// The last transaction that was trimmed, where that is the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) start: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) stale: Option<Stale>,
}

/// An entity whose version is not the one that the request requires.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Stale {
    pub(super) kind: String,
    pub(super) key: String,
    /// Its current version.
    pub(super) version: String,
}

/// What stands against a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Conflict {
    pub(super) id: u64,
    /// The lock as the caller wrote it.
    pub(super) lock: String,
    /// Whether that transaction changed the lock for certain.
    pub(super) exact: bool,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, error: impl Display) -> Self {
        let body = Body { error: shortened(error), ..Body::default() };
        Self { status, passes: false, body: Box::new(body) }
    }

    /// The request itself is wrong.
    pub(super) fn wrong(error: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error)
    }

    /// Nothing is wrong with the request, and it can't be done now.
    pub(super) fn later(error: impl Display) -> Self {
        Self { passes: true, ..Self::new(StatusCode::SERVICE_UNAVAILABLE, error) }
    }

    /// There is more than can be taken at once.
    pub(super) fn busy(error: impl Display) -> Self {
        Self { passes: true, ..Self::new(StatusCode::TOO_MANY_REQUESTS, error) }
    }

    /// What is asked for is not in the log any more.
    pub(super) fn trimmed(error: impl Display, start: Mark) -> Self {
        let mut refusal = Self::new(StatusCode::GONE, error);
        refusal.body.start = start.id().map(|id| id.0);
        refusal
    }

    /// The request, or the transaction in it, is over a limit of size.
    pub(super) fn too_large(error: impl Display) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, error)
    }

    /// The request is well-formed, and the cluster refuses it for a reason that a retry does not change.
    fn rejected(error: impl Display) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, error)
    }

    fn unknown(error: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, error)
    }

    /// Chooses the status by the error's kind. `attempt.rs` handles conflicts and attempts in doubt before this.
    pub(super) fn classified(error: &impl Classify) -> Self {
        match error.kind() {
            ErrorKind::Invalid | ErrorKind::Malformed => Self::wrong(error),
            ErrorKind::TooLarge => Self::too_large(error),
            ErrorKind::Refused | ErrorKind::OtherLog | ErrorKind::Unreadable(..) => {
                Self::rejected(error)
            }
            ErrorKind::Denied(refusal) => refusal.into(),
            ErrorKind::NotFound => Self::unknown(error),
            ErrorKind::Trimmed(start) => Self::trimmed(error, start),
            ErrorKind::Busy => Self::busy(error),
            ErrorKind::Unavailable
            | ErrorKind::TimedOut
            | ErrorKind::Closed
            | ErrorKind::Conflict(_)
            | ErrorKind::InDoubt(_)
            | ErrorKind::Application
            | ErrorKind::Failed => Self::later(error),
        }
    }
}

/// Formats an error and leaves out the middle of a long one. Errors quote the caller's input, and escaping makes
/// that up to six times longer, so the whole text is never held.
pub(super) fn shortened(error: impl Display) -> String {
    let mut ends = Ends::default();
    write!(ends, "{error}").expect("writing to memory succeeds");
    let Ends { head, tail, is_cut } = ends;
    match last_bytes(&tail) {
        kept if is_cut || kept.len() < tail.len() => format!("{head}…{kept}"),
        _ => head + &tail,
    }
}

/// The beginning and the end of a text that is being written.
#[derive(Default)]
struct Ends {
    head: String,
    tail: String,
    /// Whether something between the two was left out.
    is_cut: bool,
}

impl Write for Ends {
    fn write_str(&mut self, mut text: &str) -> fmt::Result {
        while self.head.len() < KEPT_BYTES {
            let mut letters = text.chars();
            let Some(letter) = letters.next() else { break };
            self.head.push(letter);
            text = letters.as_str();
        }
        if text.len() > KEPT_BYTES {
            self.tail = last_bytes(text).to_owned();
            self.is_cut = true;
            return Ok(());
        }
        self.tail.push_str(text);
        if self.tail.len() > 4 * KEPT_BYTES {
            self.tail = last_bytes(&self.tail).to_owned();
            self.is_cut = true;
        }
        Ok(())
    }
}

/// The last [`KEPT_BYTES`] of a text, or fewer to begin with a whole character.
fn last_bytes(text: &str) -> &str {
    let mut starts = text.len().saturating_sub(KEPT_BYTES)..=text.len();
    starts.find_map(|start| text.get(start..)).unwrap_or_default()
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let mut response = (self.status, super::answer::json(&*self.body)).into_response();
        if self.passes {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static(SOON));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if [StatusCode::PAYLOAD_TOO_LARGE, StatusCode::REQUEST_TIMEOUT].contains(&self.status) {
            // The rest of the body may be unread, so the connection can't carry another request.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

impl From<AccessRefusal> for Refusal {
    fn from(refusal: AccessRefusal) -> Self {
        match refusal {
            AccessRefusal::Role { .. } => Self::new(
                StatusCode::FORBIDDEN,
                format_args!(
                    "{refusal}. A token that is limited to some logs has no role in other logs, or on \
                     routes about the whole cluster"
                ),
            ),
            AccessRefusal::NotANode => Self::new(StatusCode::FORBIDDEN, refusal),
            AccessRefusal::Unknown => Self::new(
                StatusCode::UNAUTHORIZED,
                "a token is required; send it as Authorization: Bearer TOKEN",
            ),
            AccessRefusal::Token => Self::new(StatusCode::UNAUTHORIZED, refusal),
        }
    }
}

impl From<ConnectError> for Refusal {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Refused(Greeting::Access(refusal)) => refusal.into(),
            // No address failed: the nodes answered, and don't have the log.
            ConnectError::Unreachable { addresses, reason } if addresses.is_empty() => {
                Self::unknown(reason)
            }
            other => Self::later(other),
        }
    }
}

impl From<AppendError> for Refusal {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Refused(RefusedAppend::Server(refusal @ AppendRefusal::Ahead { .. })) => {
                Self::rejected(format_args!(
                    "{refusal}: the mark is from another cluster, or the log was reset to an earlier state"
                ))
            }
            AppendError::Refused(RefusedAppend::Server(refusal)) => Self::classified(&refusal),
            AppendError::Refused(RefusedAppend::Record(error)) => Self::classified(&error),
            AppendError::Refused(RefusedAppend::TooManyPending(_)) => {
                Self::busy("too many appends are in flight; try again")
            }
            AppendError::NotMounted(partition) => FetchError::UnknownPartition(partition).into(),
            // These concern the mark of the node's own client, not the caller's.
            AppendError::AheadOfLog { .. } | AppendError::Trimmed { .. } => Self::later(error),
            other => Self::classified(&other),
        }
    }
}

impl From<FetchError> for Refusal {
    fn from(error: FetchError) -> Self {
        Self::classified(&error)
    }
}

impl From<FeedError> for Refusal {
    fn from(error: FeedError) -> Self {
        Self::classified(&error)
    }
}

impl From<OnceError> for Refusal {
    fn from(error: OnceError) -> Self {
        match error {
            OnceError::Append(error) => error.into(),
            OnceError::Search(_) => Self::classified(&error),
        }
    }
}

impl From<FeedFailure> for Refusal {
    fn from(failure: FeedFailure) -> Self {
        match failure.error {
            FeedError::OtherLog { .. } => Self::rejected(failure),
            error => error.into(),
        }
    }
}

impl From<AmbiguousMark> for Refusal {
    fn from(error: AmbiguousMark) -> Self {
        Self::rejected(error)
    }
}

impl From<ClientError> for Refusal {
    fn from(error: ClientError) -> Self {
        match error.kind() {
            // A peer has refused the node's own client, which is no fault of the request.
            ErrorKind::Refused => Self::later(error),
            _ => Self::classified(&error),
        }
    }
}

/// The failure of a survey of the cluster, which is temporary unless the client's error says otherwise.
impl From<anyhow::Error> for Refusal {
    fn from(error: anyhow::Error) -> Self {
        let cause = error.chain().find_map(|cause| cause.downcast_ref::<ClientError>());
        let lasting = cause.cloned().map(Self::from).filter(|refusal| !refusal.passes);
        lasting.unwrap_or_else(|| Self::later(explain(&error)))
    }
}

impl From<OperateError> for Refusal {
    fn from(error: OperateError) -> Self {
        Self::classified(&error)
    }
}

#[cfg(test)]
mod tests {
    use waltz_core::wire::{OverLimit, ReadOnly};

    use super::*;

    #[test]
    fn a_long_error_keeps_its_beginning_and_its_end() {
        let whole = "é".repeat(KEPT_BYTES);
        assert_eq!(shortened(&whole), whole);
        for length in [KEPT_BYTES + 1, 2 * KEPT_BYTES, 100 * KEPT_BYTES] {
            let text = shortened(format_args!("lock {} is wrong", "é".repeat(length)));
            assert!(text.starts_with("lock é") && text.ends_with("é is wrong"), "{text}");
            assert!(text.contains("é…é") && text.len() < 2 * KEPT_BYTES + 8, "{text}");
        }
    }

    #[test]
    fn only_sizes_are_too_large_and_only_temporary_failures_ask_for_a_retry() {
        let by_server = |refusal| AppendError::Refused(RefusedAppend::Server(refusal));
        let locks = OverLimit::Locks { locks: 2000, limit: 1024 };
        let survey = |error: ClientError| anyhow::Error::from(error).context("no node answered");
        let revoked = ClientError::Denied(AccessRefusal::Token);
        for (refusal, status) in [
            (Refusal::from(by_server(AppendRefusal::OverLimit(locks))), 413),
            (by_server(AppendRefusal::ReadOnly(ReadOnly::Sealed)).into(), 422),
            (survey(revoked).into(), 401),
            (survey(ClientError::TimedOut("silence".to_owned())).into(), 503),
        ] {
            assert_eq!(refusal.status, status, "{refusal:?}");
            assert_eq!(refusal.passes, status == 503, "{refusal:?}");
            assert_eq!(refusal.body.error.contains("over the limit"), status == 413, "{refusal:?}");
        }
    }
}

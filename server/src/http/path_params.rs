//! Extracts the log, partition, transaction id and consumer name from a request's path.

use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use serde::Deserialize;
use waltz_client::{PartitionId, TransactionId};
use waltz_core::cluster::{ALL_LOGS, DEFAULT_LOG, MAX_CONSUMER_NAME, MAX_LOG_NAME};

use super::bounds::WORD_BYTES;
use super::parse;
use super::parse::check_length;
use super::refusal::Refusal;

/// The parts of a path that differ, as they are written; what a route has not is empty.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Place {
    log: Option<String>,
    partition: String,
    id: String,
    pub(super) name: String,
}

impl<S: Send + Sync> FromRequestParts<S> for Place {
    type Rejection = Refusal;

    async fn from_request_parts(request: &mut Parts, state: &S) -> Result<Self, Refusal> {
        let path = Path::<Self>::from_request_parts(request, state).await;
        let Path(place) = path.map_err(|rejection| Refusal::wrong(rejection.body_text()))?;
        check_length("the partition", &place.partition, WORD_BYTES)?;
        check_length("the transaction's id", &place.id, WORD_BYTES)?;
        check_length("the consumer's name", &place.name, MAX_CONSUMER_NAME)?;
        Ok(place)
    }
}

impl Place {
    /// The log's name: `default` where the path has none.
    ///
    /// # Errors
    /// When it stands for all logs, whose partitions have no numbers in common.
    pub(super) fn log(&self) -> Result<&str, Refusal> {
        named_log(self.log.as_deref().unwrap_or(DEFAULT_LOG))
    }

    /// The partition of that log.
    ///
    /// # Errors
    /// When it is no number.
    pub(super) fn partition(&self) -> Result<PartitionId, Refusal> {
        parse::partition(&self.partition)
    }

    /// The transaction of that partition.
    ///
    /// # Errors
    /// When it is no number.
    pub(super) fn transaction(&self) -> Result<TransactionId, Refusal> {
        parse::transaction(&self.id)
    }
}

/// The name of a log, and not that of all logs, whose partitions have other numbers.
///
/// # Errors
/// When it is that, or longer than a log's name can be.
pub(super) fn named_log(name: &str) -> Result<&str, Refusal> {
    check_length("the log's name", name, MAX_LOG_NAME)?;
    match name {
        ALL_LOGS => Err(Refusal::wrong("name one log; /v1/logs lists them")),
        name => Ok(name),
    }
}

/// The log whose client answers requests to a path.
pub(super) fn log_of(path: &str) -> &str {
    match path {
        "/v1/cluster" | "/v1/hot-locks" | "/v1/trend" | "/v1/operations" => ALL_LOGS,
        path => {
            let name = path.strip_prefix("/v1/logs/").and_then(|rest| rest.split('/').next());
            name.unwrap_or(DEFAULT_LOG)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_tells_its_log() {
        for (path, log) in [
            ("/v1/partitions/0/transactions", "default"),
            ("/v1/logs", "default"),
            ("/v1/logs/orders/partitions/0/transactions", "orders"),
            ("/v1/cluster", "*"),
        ] {
            assert_eq!(log_of(path), log, "{path}");
        }
    }
}

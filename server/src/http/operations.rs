//! `POST /v1/operations`: runs `waltz admin` operations with the permissions of the caller's token.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::response::Response;
use serde::Serialize;
use waltz_admin::command::exit::explain;
use waltz_admin::operate::operation::{Operation, Outcome};
use waltz_client::errors::ClientError;
use waltz_client::operator::OperateError;
use waltz_core::cluster::ALL_LOGS;

use super::answer::json;
use super::callers::Caller;
use super::parse::parse_json;
use super::path_params::named_log;
use super::query::Query;
use super::refusal::Refusal;

/// How long an operation waits for the cluster, like `--timeout` of the same command.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize)]
struct Answer {
    /// The command that does the same.
    command: Vec<String>,
    /// Whether nothing was changed.
    dry_run: bool,
    /// Whether all of it was granted; in a dry run, whether it can be planned.
    done: bool,
    /// What the command says, a line each.
    lines: Vec<String>,
}

/// What to do, and whether only to say what that would be.
#[derive(Debug)]
pub(super) struct OperationRequest {
    operation: Operation,
    dry_run: bool,
}

impl OperationRequest {
    /// # Errors
    /// What is wrong with it.
    pub(super) fn read(request: &Parts, body: &Bytes) -> Result<Self, Refusal> {
        let mut query = Query::of(&request.uri);
        let dry_run = query.one("dry_run", str::parse)?.unwrap_or_default();
        query.end()?;
        let operation = parse_json(body).map_err(|error| {
            Refusal::wrong(format_args!("the body is not a valid operation: {error}"))
        })?;
        Ok(Self { operation, dry_run })
    }

    /// The log whose client is to do it.
    ///
    /// # Errors
    /// When it is no log that has a name.
    pub(super) fn log(&self) -> Result<&str, Refusal> {
        self.operation.log().map_or(Ok(ALL_LOGS), named_log)
    }

    /// Does it, for a client of its log.
    ///
    /// # Errors
    /// When it can't be done, or whoever asks may not do it.
    pub(super) async fn carry_out(&self, caller: &Caller) -> Result<Response, Refusal> {
        let Self { operation, dry_run } = self;
        let Outcome { done, text } =
            match operation.run(caller.client.clone(), OPERATION_TIMEOUT, *dry_run).await {
                Ok(outcome) => outcome,
                Err(error) => Outcome { done: false, text: what_hinders(error)? },
            };
        let lines = text.lines().map(str::to_owned).collect();
        Ok(json(&Answer { command: operation.command(), dry_run: *dry_run, done, lines }))
    }
}

/// Why the cluster, as it is, does not let something be done.
///
/// # Errors
/// When it is who asks that may not do it, or nobody answers.
fn what_hinders(error: anyhow::Error) -> Result<String, Refusal> {
    if let Some(error) = error.downcast_ref::<OperateError>() {
        return Err(error.clone().into());
    }
    match error.downcast_ref::<ClientError>() {
        Some(_) => Err(error.into()),
        None => Ok(explain(&error)),
    }
}

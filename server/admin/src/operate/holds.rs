//! Registers the retention holds of entities, workers and vaults again after the cluster metadata has lost them.
//!
//! After such a loss, retention is suspended in every log. Commands that could trim a suspended log call this first, so
//! the holds come back whether or not a service runs.

use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use waltz_client::Mark;
use waltz_client::operator::{LogId, OperatorRequest};
use waltz_client::tools::holds::required_holds;
use waltz_client::tools::survey::Survey;

use super::operator::Operator;
use crate::planted::AdminBug;

/// After this time, a command says why it is still running.
const SILENCE: Duration = Duration::from_secs(5);

/// Registers the missing holds of the operator's log, if its retention is suspended. Returns false if that was refused.
///
/// # Errors
/// When a partition of the log can't be read.
pub async fn restore_holds(operator: &mut Operator) -> anyhow::Result<bool> {
    let client = operator.client.clone();
    let log = client.log_number().unwrap_or(LogId::DEFAULT);
    if !client.terms().await?.of(log).is_some_and(|holds| holds.is_unconfirmed)
        || client.planted().has(AdminBug::ConfirmWithoutHolds)
    {
        return Ok(true);
    }
    let survey = Survey::take(&client).await?;
    let partitions = survey.view.partitions.len() as u32;
    // A client of one log numbers its partitions as those of the log `default`.
    let mut search = pin!(required_holds(&client, LogId::DEFAULT, partitions));
    let required = match client.clock().timeout(SILENCE, &mut search).await {
        Some(required) => required,
        None => {
            tracing::warn!(
                "still searching the log for lost retention holds. If part of it is in an archive \
                 that is unavailable, the search waits for that archive"
            );
            search.await
        }
    };
    let required = required.context(
        "nothing was changed: the log must be read to find the retention holds that its \
         applications need. Try again once all its partitions are open",
    )?;
    let served = survey.served();
    for (partition, consumer) in required {
        let registered = served.get(&partition).map_or(&[][..], |status| &status.consumers);
        if registered.iter().all(|(name, _)| *name != consumer)
            && !operator
                .ask(OperatorRequest::AdvanceConsumer { partition, consumer, mark: Mark::NONE })
                .await?
        {
            return Ok(false);
        }
    }
    Ok(true)
}

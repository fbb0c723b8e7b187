//! Creates, confirms and deletes logs, and excludes them from archiving.

use std::time::Duration;

use anyhow::{Context, bail};
use waltz_client::operator::{
    HoldsChange, Log, LogId, LogSettings, OperatorRefusal, OperatorRequest,
};
use waltz_core::cluster::{DEFAULT_LOG, replicas_beside};

use super::connector::Connector;
use super::holds::restore_holds;
use super::operator::Operator;
use super::roster::Roster;
use crate::command::exit::Exit;
use crate::planted::AdminBug;

/// How often to look whether a new log has its partitions.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A log to create.
#[derive(Debug, Clone)]
pub struct NewLog {
    pub name: String,
    pub partitions: u32,
    /// Without a number, it gets as many replicas as the log `default` has.
    pub replicas: Option<u32>,
    pub settings: LogSettings,
}

/// Creates a log, and waits for its partitions.
///
/// # Errors
/// When the cluster can't be reached, or has too few nodes for the replicas that were named.
pub async fn create_log(operator: &mut Operator, wanted: NewLog) -> anyhow::Result<Exit> {
    let NewLog { name, partitions, replicas: named, settings } = wanted;
    let replicas = match named {
        Some(replicas) => require_nodes(operator, replicas).await.map(|()| replicas)?,
        None => usual_replicas(operator).await?,
    };
    let log = Log { name: name.clone(), partitions, replicas, settings };
    let is_granted = operator.ask(OperatorRequest::CreateLog { log }).await?;
    if is_granted && !operator.dry_run {
        if named.is_none()
            && require_nodes(operator, replicas)
                .await
                .is_err_and(|error| error.is::<OperatorRefusal>())
        {
            operator.say(format_args!(
                "there are too few nodes for {replicas} replicas; partitions get the rest when nodes join"
            ))?;
        }
        let made = operator.client.clock().timeout(operator.timeout, until_made(operator, &name));
        if made.await.is_none_or(|made| made.is_err()) {
            tracing::warn!("the log has no partitions yet; check with `waltz status`");
        }
    }
    Ok(Exit::granted(is_granted))
}

/// As many as the log `default` has now, if there are nodes for them; otherwise as many as it was made with.
async fn usual_replicas(operator: &Operator) -> anyhow::Result<u32> {
    let recorded = operator.cluster().await?.replicas;
    let view = operator.client.cluster().await?;
    let default = view.partitions.iter().filter(|one| one.partition.log() == LogId::DEFAULT);
    let replicas = replicas_beside(recorded, default.map(|one| &one.replicas));
    if replicas > recorded
        && let Err(error) = require_nodes(operator, replicas).await
    {
        tracing::warn!(
            "the log gets {recorded} replicas, fewer than the log `default` has: {error}"
        );
        return Ok(recorded);
    }
    Ok(replicas)
}

/// Waits until a log has its partitions, which the next command needs. A new coordinator takes seconds for them.
async fn until_made(operator: &Operator, name: &str) -> anyhow::Result<()> {
    loop {
        let logs = operator.client.logs().await?;
        let view = operator.client.cluster().await?;
        let made = |id| view.partitions.iter().filter(|one| one.partition.log() == id).count();
        if logs.iter().any(|(id, log)| log.name == name && made(*id) >= log.partitions as usize) {
            return Ok(());
        }
        operator.client.clock().sleep(LOOK_EVERY).await;
    }
}

/// Makes sure that a log gets as many replicas at once as somebody has asked for.
async fn require_nodes(operator: &Operator, needed: u32) -> anyhow::Result<()> {
    let nodes = Roster::take(&operator.client).await?.takers();
    let registered = u32::try_from(nodes).unwrap_or(u32::MAX);
    if registered < needed {
        bail!(OperatorRefusal::TooFewStorages { registered, needed });
    }
    Ok(())
}

/// Resumes a log's retention after a metadata loss or a restore. It first registers the holds that the log needs.
///
/// # Errors
/// When there is no such log, or one of its partitions can't be read.
pub async fn confirm_log(
    operator: &mut Operator,
    connector: &Connector,
    name: &str,
) -> anyhow::Result<Exit> {
    let log = number_of(operator, name).await?;
    let own = std::mem::replace(&mut operator.client, connector.of_log(name).connect().await?);
    let is_restored = restore_holds(operator).await;
    std::mem::replace(&mut operator.client, own).close().await;
    let confirm = OperatorRequest::ChangeTerms { change: HoldsChange::Confirm { log } };
    Ok(Exit::granted(is_restored? && operator.ask(confirm).await?))
}

/// Excludes a log from the nodes' archive, or includes it again.
///
/// # Errors
/// When there is no such log, or the operator does not confirm.
pub async fn exclude_log(
    operator: &mut Operator,
    name: &str,
    is_exempt: bool,
) -> anyhow::Result<Exit> {
    let change = HoldsChange::Exempt { log: number_of(operator, name).await?, is_exempt };
    if is_exempt {
        operator.confirm(&format!(
            "stop archiving log {name}? What is trimmed from then on is lost, and a restore brings the log back empty."
        ))?;
    }
    Ok(Exit::granted(operator.ask(OperatorRequest::ChangeTerms { change }).await?))
}

/// Deletes a log. With an `archive_timeout`, it stops the log's appends, and waits up to that long until its archives
/// have its transactions.
///
/// # Errors
/// When there is no such log, or the operator does not confirm.
pub async fn delete_log(
    operator: &mut Operator,
    name: &str,
    archive_timeout: Option<Duration>,
) -> anyhow::Result<Exit> {
    let (id, log) = find(operator, name).await?;
    let question =
        format!("delete log {name} with all transactions in its {} partitions?", log.partitions);
    operator.confirm(&question)?;
    let request = OperatorRequest::DeleteLog { name: log.name, id };
    if operator.dry_run {
        return Ok(Exit::granted(operator.ask(request).await?));
    }
    let waits = !operator.client.planted().has(AdminBug::DeleteUnarchived);
    let result = operator.client.delete_log(name, id, archive_timeout.filter(|_| waits)).await;
    Ok(Exit::granted(operator.report(request, result).await?))
}

/// Lets a log take appends again after its deletion was interrupted.
///
/// # Errors
/// When there is no such log.
pub async fn cancel_deletion(operator: &mut Operator, name: &str) -> anyhow::Result<Exit> {
    operator.coordinated().await?;
    let log = find(operator, name).await?.0;
    let holds = operator.client.terms().await?;
    if !holds.is_being_deleted(log) {
        operator.say(format_args!("log {name} is not being deleted"))?;
    }
    for attempt in holds.deletions(log) {
        let change = HoldsChange::CancelDeletion { log, attempt: attempt.to_owned() };
        if !operator.ask(OperatorRequest::ChangeTerms { change }).await? {
            return Ok(Exit::Failure);
        }
    }
    Ok(Exit::Success)
}

pub(super) async fn number_of(operator: &Operator, name: &str) -> anyhow::Result<LogId> {
    Ok(if name == DEFAULT_LOG { LogId::DEFAULT } else { find(operator, name).await?.0 })
}

/// Looks a named log up.
///
/// # Errors
/// When there is no such log.
pub async fn find(operator: &Operator, name: &str) -> anyhow::Result<(LogId, Log)> {
    let logs = operator.client.logs().await?;
    let found = logs.into_iter().find(|(_, log)| log.name == name);
    found.with_context(|| format!("the cluster has no log {name}"))
}

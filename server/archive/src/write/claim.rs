//! Registers an archive's retention hold on logs, and checks that the archive has the id recorded with that hold in the
//! cluster metadata. Without the check, an empty mount point or a different archive would pass for the right one.

use anyhow::{Context, anyhow, bail};
use waltz_client::errors::ClientError;
use waltz_client::operator::{
    ArchiveHold, ArchiveId, HoldsChange, LogId, OperateError, OperatorRefusal, OperatorRequest,
    PartitionStatus,
};
use waltz_client::{Client, Mark};
use waltz_core::cluster::{ALL_LOGS, DEFAULT_LOG, SYSTEM_PREFIX};
use waltz_core::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};

use crate::Archive;

/// A request to retain logs until their transactions are in an archive.
#[derive(Debug)]
pub struct Claim<'a> {
    /// Asks the cluster.
    pub client: &'a Client,
    /// The archive.
    pub archive: &'a Archive,
    /// The name that the archive is registered by as a consumer.
    pub consumer: &'a str,
    /// The log that the client uses, by its name.
    pub log: Option<&'a str>,
    /// Whether all partitions have to be there, also those that are added.
    pub all_partitions: bool,
}

impl Claim<'_> {
    /// Registers the retention hold, and returns the archive's id. From then on, trims by age, size and consumers wait
    /// for the archive.
    ///
    /// # Errors
    /// When another archive has a hold under the same name, or the hold can't be recorded.
    pub async fn make(&self) -> anyhow::Result<ArchiveId> {
        let Self { client, archive, consumer, log, all_partitions } = *self;
        let mut logs = logs_of(client, log).await?;
        let holds = client.terms().await?;
        let obeys_exclusions = [ARCHIVE_CONSUMER, ARCHIVE_HOLD].contains(&consumer);
        logs.retain(|(log, _)| !obeys_exclusions || !holds.is_exempt(*log));
        let found = archive.identity().await?;
        for (log, name) in &logs {
            let known = holds.archives(*log).get(consumer).map(|holds| holds.archive);
            if let Some(known) = known.filter(|known| Some(*known) != found) {
                return Err(other_archive(archive, found, name, (consumer, known)));
            }
        }
        let identity = archive.propose_identity().await?;
        let wanted = ArchiveHold { archive: identity, all_partitions };
        let mut changes = Vec::new();
        if log == Some(ALL_LOGS) && all_partitions && !holds.new_logs().contains_key(consumer) {
            let consumer = consumer.to_owned();
            changes.push(HoldsChange::ArchiveNewLogs { consumer, archive: identity });
        }
        for (log, _) in &logs {
            let known = holds.of(*log).and_then(|holds| holds.archives.get(consumer));
            if known.is_none_or(|known| !known.all_partitions && all_partitions) {
                let log = *log;
                let consumer = consumer.to_owned();
                changes.push(HoldsChange::Archive { log, consumer, hold: wanted });
            }
        }
        for change in changes {
            match client.operate(OperatorRequest::ChangeTerms { change }).await {
                // The log was deleted meanwhile.
                Err(OperateError::Refused(OperatorRefusal::UnknownLog { .. })) => {}
                result => result.with_context(|| {
                    format!("can't register a retention hold for {}", archive.url())
                })?,
            }
        }
        archive.settle_identity(identity).await?;
        archive.finish_move().await?;
        Ok(identity)
    }
}

/// Makes sure that an archive is one that a log has to be in, if it has to be in any.
///
/// # Errors
/// When it is another one.
pub async fn check(client: &Client, archive: &Archive, log: Option<&str>) -> anyhow::Result<()> {
    let holds = client.terms().await?;
    let found = archive.identity().await?;
    for (log, name) in logs_of(client, log).await? {
        let known = holds.archives(log);
        let is_known = known.values().any(|holds| Some(holds.archive) == found);
        if let Some((&consumer, holds)) = known.first_key_value().filter(|_| !is_known) {
            let other = other_archive(archive, found, &name, (consumer, holds.archive));
            bail!("{other}; add --other-archive to write there as well");
        }
    }
    Ok(())
}

fn other_archive(
    archive: &Archive,
    found: Option<ArchiveId>,
    log: &str,
    (consumer, known): (&str, ArchiveId),
) -> anyhow::Error {
    let is = match found {
        Some(found) => format!("is archive {found}: is another one mounted there?"),
        None => format!(
            "has no identity: probably the archive is not mounted there. If it is, and only its object \
             `archive-id` is lost, write {known} into that object"
        ),
    };
    anyhow!(
        "log {log} is kept for archive {known}, which is registered as {consumer:?}, and {} {is}",
        archive.url()
    )
}

/// The logs whose partitions a client of this one sees, with their names.
///
/// # Errors
/// When no node tells, or the cluster has no such log.
pub async fn logs_of(client: &Client, log: Option<&str>) -> anyhow::Result<Vec<(LogId, String)>> {
    let default = (LogId::DEFAULT, DEFAULT_LOG.to_owned());
    let named = async || {
        let logs = client.logs().await?;
        Ok::<_, ClientError>(logs.into_iter().map(|(id, log)| (id, log.name)))
    };
    Ok(match log {
        None | Some(DEFAULT_LOG) => vec![default],
        Some(ALL_LOGS) => [default].into_iter().chain(named().await?).collect(),
        Some(name) => match named().await?.find(|(_, known)| known == name) {
            Some(found) => vec![found],
            None => bail!("the cluster has no log {name}"),
        },
    })
}

/// The name of a system consumer without its prefix. Listings use it unless an application has taken it.
pub(crate) fn listed_name(name: &str) -> &str {
    name.strip_prefix(SYSTEM_PREFIX).unwrap_or(name)
}

/// The listed name and the mark of the archive that is claimed under `name`, if it is registered in a partition.
pub fn progress_of<'a>(status: &'a PartitionStatus, name: &str) -> Option<&'a (String, Mark)> {
    status.archive_progress(name)
}

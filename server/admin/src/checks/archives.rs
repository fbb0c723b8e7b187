//! Checks that archiving keeps up, and that an archive belongs to this cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_archive::claim::progress_of;
use waltz_archive::{Archive, ObjectSource};
use waltz_client::PartitionId;
use waltz_client::operator::{ConsumerLag, LogId, RetentionHolds};
use waltz_client::tools::survey::Survey;

use super::Check;

/// No transaction has waited longer than `max_lag` for an archive that its log is kept for.
pub fn archives_keep_up(
    survey: &Survey,
    holds: &RetentionHolds,
    lags: &BTreeMap<(PartitionId, String), ConsumerLag>,
    max_lag: Duration,
) -> Check {
    let mut check = Check::new("archives keep up");
    if survey.served().values().any(|status| status.awaits_claim(holds)) {
        check.fail(
            "nodes are configured with an archive that they have not claimed; their logs say why"
                .to_owned(),
        );
    }
    for (id, status) in survey.served() {
        let partition = survey.names.partition(id);
        for (name, claim) in holds.archives(id.log()) {
            let Some((listed, _)) = progress_of(status, name) else {
                if claim.all_partitions && status.committed > status.start {
                    check.warn(format!("partition {partition}: archiving has not begun"));
                }
                continue;
            };
            let age = lags.get(&(id, listed.clone())).and_then(|lag| lag.age);
            if let Some(age) = age.filter(|age| *age > max_lag) {
                check.fail(format!(
                    "partition {partition}: a transaction has waited {age:.0?} for the archive \
                     {listed:?}; the log of its server or of `waltz archive follow` says why"
                ));
            }
        }
    }
    check
}

/// The archive can be reached, this cluster writes it at this address, and no other cluster has taken over from it.
pub async fn archive_is_own(holds: &RetentionHolds, archive: &Archive) -> Check {
    let mut check = Check::new("archive is this cluster's");
    let of_default = holds.archives(LogId::DEFAULT).into_values().map(|claim| claim.archive);
    let claimed: Vec<_> = of_default.chain(holds.new_logs().values().copied()).collect();
    match archive.identity().await {
        Ok(Some(id)) if claimed.contains(&id) => {
            let confirmed = archive.clone().expecting(id).confirm().await;
            match confirmed.and(archive.is_incoming().await) {
                Ok(false) => {}
                Ok(true) => check.fail(format!(
                    "the archive has moved to {}, and nothing writes it there: restart the nodes with \
                     that address",
                    archive.url()
                )),
                Err(error) => check.fail(error.to_string()),
            }
        }
        Ok(_) => check.fail(format!(
            "this cluster does not archive to {}; the nodes' logs say why",
            archive.url()
        )),
        Err(error) => check.fail(error.to_string()),
    }
    check
}

//! Keeps the errors of failed jobs in memory, for admins. An error outlasts the connection of its worker, because a parked
//! job outlasts its process. Nothing in the node depends on an error.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::access::Role;
use waltz_protocol::id::LogId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::time::Time;
use waltz_protocol::wire::job_errors::{JobErrorId, JobErrorReport};

use super::Body;

/// How long an error is kept after its last report. A worker repeats the report while the error is its job's latest.
const LIFETIME: Duration = Duration::from_secs(7 * 86_400);
const MAX_PER_LOG: usize = 2048;
const MAX_ERRORS: usize = 16_384;

/// The errors of each log, in the order of their last reports.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct JobErrors(BTreeMap<LogId, VecDeque<(Time, JobErrorReport)>>);

impl JobErrors {
    fn insert(&mut self, now: Time, report: JobErrorReport) {
        let of_log = self.0.entry(report.id.partition.log()).or_default();
        of_log.retain(|(at, old)| old.id != report.id && now.since(*at) < LIFETIME);
        if of_log.len() == MAX_PER_LOG {
            of_log.pop_front();
        }
        of_log.push_back((now, report));
        // The log with the most errors makes room, so that it can't crowd out the others.
        if self.0.values().map(VecDeque::len).sum::<usize>() > MAX_ERRORS {
            self.0.values_mut().max_by_key(|errors| errors.len()).and_then(VecDeque::pop_front);
        }
    }

    fn text(&self, now: Time, id: JobErrorId) -> Option<&str> {
        let (at, report) = self.0.get(&id.partition.log())?.iter().find(|(_, it)| it.id == id)?;
        (now.since(*at) < LIFETIME).then_some(&report.text)
    }
}

impl Body {
    pub(super) fn on_job_error(
        &mut self,
        now: Time,
        conn: ConnectionId,
        mut report: JobErrorReport,
    ) {
        if self.sees_partition_of(conn, report.id) {
            report.truncate();
            self.job_errors.insert(now, report);
        }
    }

    pub(super) fn job_error(
        &self,
        now: Time,
        conn: ConnectionId,
        id: JobErrorId,
    ) -> Option<String> {
        let may_read = self.links.rights(conn).may(Role::Admin) && self.sees_partition_of(conn, id);
        self.job_errors.text(now, id).filter(|_| may_read).map(str::to_owned)
    }

    fn sees_partition_of(&self, conn: ConnectionId, id: JobErrorId) -> bool {
        self.links.scope(conn).has(id.partition)
            && self.agent.directory().partition(id.partition).is_some()
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::PartitionId;

    use super::*;

    #[test]
    fn an_error_is_kept_until_it_is_the_oldest_of_too_many_or_has_expired() {
        let id = |reference| JobErrorId { partition: PartitionId(0), reference };
        let mut errors = JobErrors::default();
        for reference in (0..MAX_PER_LOG as u64).chain([0, u64::MAX]) {
            errors.insert(Time::ZERO, JobErrorReport { id: id(reference), text: "no".to_owned() });
        }
        let texts = [0, 1, 2].map(|reference| errors.text(Time::ZERO, id(reference)));
        assert_eq!(texts, [Some("no"), None, Some("no")]);
        assert_eq!(errors.text(Time::ZERO + LIFETIME, id(0)), None);
    }
}

//! Keeps the stall reports of connected clients in memory, for operators. A client can report only on the log that it
//! reads, and nothing in the node depends on a report.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::cluster::Scope;
use waltz_protocol::id::LogId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::time::Time;
use waltz_protocol::wire::stalls::{StallReport, StalledClient};

use super::Body;

/// How long a report counts. A client repeats it much sooner.
const LIFETIME: Duration = Duration::from_secs(30);
/// The limits are nested, so that one service or log can't crowd out the others.
const MAX_PER_SERVICE: usize = 8;
const MAX_PER_LOG: usize = 64;
const MAX_REPORTS: usize = 512;

/// The last report on each connection.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct StalledClients(BTreeMap<ConnectionId, ReceivedReport>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ReceivedReport {
    at: Time,
    log: LogId,
    /// Its partitions have their cluster-wide ids.
    report: StallReport,
}

impl StalledClients {
    pub(super) fn forget(&mut self, conn: ConnectionId) {
        self.0.remove(&conn);
    }

    fn replace(&mut self, conn: ConnectionId, new: ReceivedReport) {
        self.0.retain(|other, old| *other != conn && new.at.since(old.at) < LIFETIME);
        let of_log = || self.0.values().filter(|old| old.log == new.log);
        let of_service = of_log().filter(|old| old.report.service == new.report.service);
        let has_room = self.0.len() < MAX_REPORTS
            && of_log().count() < MAX_PER_LOG
            && of_service.count() < MAX_PER_SERVICE;
        if has_room && !new.report.stalls.is_empty() {
            self.0.insert(conn, new);
        }
    }
}

impl Body {
    pub(super) fn on_stall_report(
        &mut self,
        now: Time,
        conn: ConnectionId,
        mut report: StallReport,
    ) {
        let Scope::Log(log) = self.links.scope(conn) else { return };
        report.truncate();
        report.stalls.retain(|stall| self.agent.directory().partition(stall.partition).is_some());
        self.stalled_clients.replace(conn, ReceivedReport { at: now, log, report });
    }

    pub(super) fn stalls_in_scope(
        &self,
        now: Time,
        scope: Scope,
        is_admin: bool,
    ) -> Vec<StalledClient> {
        let visible = self.stalled_clients.0.iter().filter(|(_, received)| {
            now.since(received.at) < LIFETIME
                && [Scope::All, Scope::Log(received.log)].contains(&scope)
                && !self.agent.directory().logs().is_deleted(received.log)
        });
        let clients = visible.map(|(conn, received)| {
            let mut report = received.report.clone();
            for stall in &mut report.stalls {
                stall.partition = scope.name(stall.partition);
                stall.duration = stall.duration.saturating_add(now.since(received.at));
                stall.error.take_if(|_| !is_admin);
            }
            StalledClient { report, sender: is_admin.then(|| self.links.shown(*conn).to_string()) }
        });
        clients.collect()
    }
}

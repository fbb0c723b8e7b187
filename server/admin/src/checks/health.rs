//! Checks that the live nodes and the services do their work.

use waltz_client::tools::survey::Survey;

use super::Check;
use crate::health::{ClusterHealth, Condition};

/// No live node is sick, and no replica on a healthy node lags for long.
pub fn nodes_are_healthy(survey: &Survey, health: &ClusterHealth) -> Check {
    let mut check = Check::new("nodes are healthy");
    for (node, condition) in &health.conditions {
        let text = format!("node {} {condition}", node.0);
        match condition {
            Condition::Sick(_) | Condition::DiskStalled | Condition::Silent => check.fail(text),
            // The fault may be the clients' own, and a probation ends by itself.
            Condition::ReportedByClients(_) | Condition::Probation(_) => check.warn(text),
        }
    }
    for &(partition, node) in health.lags.keys() {
        let is_explained = !survey.is_up(node) || health.conditions.contains_key(&node);
        if !is_explained && let Some(lag) = health.excessive_lag(partition, node) {
            let partition = survey.names.partition(partition);
            let seconds = lag.as_secs();
            check.warn(format!("partition {partition}: node {} is {seconds} s behind", node.0));
        }
    }
    check
}

/// Warns of stalled services, if there are any. A stall fails no check, because any reader can report one.
pub fn services_apply(health: &ClusterHealth) -> Option<Check> {
    let mut check = Check::new("services apply the log");
    for stall in &health.stalled_services {
        check.warn(format!("{} ({})", stall.description, stall.error_text()));
    }
    (!check.found.is_empty()).then_some(check)
}

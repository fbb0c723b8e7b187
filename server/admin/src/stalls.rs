//! Merges the stall reports that nodes have from their clients into one line for each service and transaction.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use waltz_client::Remedy;
use waltz_core::text::escape::Quoted;
use waltz_core::text::lists::LogNames;
use waltz_core::wire::stalls::{PartitionStall, StallCause, StalledClient};

/// A service that does not apply a partition.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct StalledService {
    pub service: String,
    /// Only set in a list that numbers each partition within its log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    pub partition: u32,
    /// The first transaction that is not applied, if the service knows it.
    pub transaction: Option<u64>,
    /// See [`StallCause::word`].
    pub cause: &'static str,
    /// The longest stall among the instances.
    pub seconds: u64,
    /// The names that the processes give themselves.
    pub instances: BTreeSet<String>,
    /// The credentials and addresses of their connections. Only admins get them.
    pub senders: BTreeSet<String>,
    /// The error of one instance. Only admins get it.
    pub error: Option<String>,
    /// Advice on the setting that would end the stall, if a database integration has one. Only admins get it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// The value for `WALTZ_SKIP_TRANSACTIONS`, if that is the remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skip: Option<String>,
    /// A sentence for people, without the error.
    pub description: String,
}

impl StalledService {
    /// The error, or the reason why it is missing.
    pub fn error_text(&self) -> &str {
        self.error.as_deref().unwrap_or("only the role admin sees the error")
    }

    fn new(service: &str, stall: &PartitionStall, names: &LogNames) -> Self {
        let place =
            stall.transaction.map_or("in".to_owned(), |id| format!("at transaction {id} of"));
        let reason = match stall.cause {
            StallCause::Failing => "applying it fails",
            StallCause::Outdated => "it needs a newer version of the service",
            StallCause::Hanging => "applying it does not finish",
            StallCause::Database => "its database is unavailable or has lost transactions",
            StallCause::Ended => "its feed has ended",
        };
        let name = Quoted(service);
        let partition = names.partition(stall.partition);
        Self {
            service: service.to_owned(),
            log: None,
            partition: stall.partition.0,
            transaction: stall.transaction.map(|id| id.0),
            cause: stall.cause.word(),
            seconds: 0,
            instances: BTreeSet::new(),
            senders: BTreeSet::new(),
            error: stall.error.clone(),
            remedy: None,
            skip: None,
            description: format!(
                "service {name} is stalled {place} partition {partition}: {reason}"
            ),
        }
    }

    /// Takes the error and the remedy of an instance that reports one.
    fn adopt_remedy(&mut self, stall: &PartitionStall) {
        let (Some(error), Some(id)) = (&stall.error, stall.transaction) else { return };
        let Some((error, remedy)) = Remedy::split_off(error, id) else { return };
        self.error = Some(error.to_owned());
        self.remedy = Some(remedy.to_string());
        self.skip = match remedy {
            Remedy::Skip(value) => Some(value),
            Remedy::Repair { skip, .. } => skip,
            _ => None,
        };
    }
}

/// A client reports to every node that it is connected to, so `clients` may have duplicates.
pub(crate) fn merge(clients: &[StalledClient], names: &LogNames) -> Vec<StalledService> {
    let mut lines = BTreeMap::new();
    for StalledClient { report, sender } in clients {
        for stall in &report.stalls {
            let line = lines
                .entry((stall.partition, stall.transaction, &report.service, stall.cause))
                .or_insert_with(|| StalledService::new(&report.service, stall, names));
            line.adopt_remedy(stall);
            line.seconds = line.seconds.max(stall.duration.as_secs());
            line.instances.insert(report.instance.clone());
            line.senders.extend(sender.clone());
        }
    }
    lines.into_values().collect()
}

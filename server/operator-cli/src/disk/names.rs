//! Names partitions for the `waltz disk` commands, using the journal's copy of the cluster metadata.

use std::str::FromStr;

use anyhow::Context;
use waltz_admin::command::output::complain;
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::id::{LogId, PartitionId};
use waltz_core::node::Recovered;
use waltz_core::text::lists::{LogNames, number};

/// The value of `--partition`.
#[derive(Debug, Clone)]
pub(super) enum PartitionArg {
    /// A number in the whole cluster, or the numbers of a log and its partition, as in `l2/0`.
    Id(PartitionId),
    /// A log's name and a partition's number in that log, as in `orders/0`.
    Named(String, u32),
}

impl FromStr for PartitionArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(id) = text.parse().map(PartitionId).or_else(|_| text.parse()) {
            return Ok(Self::Id(id));
        }
        let named = text.rsplit_once('/').and_then(|(log, number)| {
            let number = number.parse().ok()?;
            let is_in_range = PartitionId(number).log() == LogId::DEFAULT;
            is_in_range.then(|| Self::Named(log.to_owned(), number))
        });
        named.ok_or("write a partition as `3`, as `orders/3`, or with its log's number as `l1/3`")
    }
}

impl PartitionArg {
    /// Returns the partition's id.
    ///
    /// # Errors
    /// When the journal does not know the log's name.
    pub(super) fn resolve(&self, state: &Recovered) -> anyhow::Result<PartitionId> {
        match self {
            Self::Id(id) => {
                warn_if_ambiguous(*id, state);
                Ok(*id)
            }
            Self::Named(name, number) if name == DEFAULT_LOG => Ok(PartitionId(*number)),
            Self::Named(name, number) => {
                let log = state.logs().find(name).map(|(id, _)| id).with_context(|| {
                    format!(
                        "this disk knows no log {name:?}; `waltz disk stats` lists its partitions"
                    )
                })?;
                Ok(PartitionId::of(log, *number))
            }
        }
    }
}

/// Warns if the number of a partition's log, such as `l1`, is also the name of another log.
pub(super) fn warn_if_ambiguous(partition: PartitionId, state: &Recovered) {
    let text = number(partition);
    if let Some((name, _)) = text.split_once('/')
        && let Some((other, _)) = state.logs().find(name)
        && other != partition.log()
    {
        complain(format_args!(
            "{text} selects a log by its number; for the log named {name:?}, write {}",
            number(PartitionId::of(other, partition.within_log().0))
        ));
    }
}

/// Returns the names to print. A name such as `l2` is left out, because `--partition` would read it as the number of
/// another log.
pub(super) fn log_names(state: &Recovered) -> LogNames {
    let logs = state.logs();
    let names = logs.iter().map(|(id, log)| (id, log.name.clone()));
    names.filter(|(_, name)| format!("{name}/0").parse::<PartitionId>().is_err()).collect()
}

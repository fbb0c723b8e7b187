//! Cluster-wide limits on the append rate of each log. A node enforces a share of the limit in proportion to the log's
//! partitions that it serves, so nodes need not coordinate.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};
use waltz_protocol::access::LogPattern;
use waltz_protocol::access::rate::TokenBucket;
use waltz_protocol::cluster::Scope;
use waltz_protocol::id::{LogId, PartitionId};
use waltz_protocol::record::parse;
use waltz_protocol::time::Time;

use super::Body;

/// The append rate limit of each log that matches a pattern.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRate {
    /// Which logs.
    pub logs: LogPattern,
    /// Bytes of records a second, in the whole cluster.
    pub bytes_per_second: NonZeroU64,
}

/// What this node lets logs have now. Logs without a rate are not here.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct LogRates(BTreeMap<LogId, TokenBucket>);

impl LogRates {
    /// Whether a log takes these records now; they count then.
    pub(super) fn admits(&mut self, now: Time, log: LogId, records: &[u8]) -> bool {
        let Some(bucket) = self.0.get_mut(&log) else { return true };
        let is_ready = bucket.ready_at() <= now;
        if is_ready {
            let records = parse(records).map_while(Result::ok);
            bucket.take(now, records.map(|record| record.plain_bytes() as u64).sum());
        }
        is_ready
    }
}

impl Body {
    /// Shares out the rates of logs anew, by the partitions that are served here.
    pub(super) fn share_log_rates(&mut self) {
        if self.config.log_rates.is_empty() {
            return;
        }
        let directory = self.agent.directory();
        let served = by_log(self.partitions.keys().copied());
        let all = by_log(directory.partitions().map(|(partition, _)| partition));
        let former = std::mem::take(&mut self.log_rates.0);
        for (log, count) in served {
            let name = directory.log_name(Scope::Log(log));
            let is_of = |rate: &&LogRate| name.is_some_and(|name| rate.logs.has(name));
            let Some(rate) = self.config.log_rates.iter().find(is_of) else { continue };
            let whole = u128::from(rate.bytes_per_second.get()) * u128::from(count);
            let share =
                whole.div_ceil(u128::from(all.get(&log).copied().unwrap_or_default().max(count)));
            let share = u64::try_from(share).ok().and_then(NonZeroU64::new);
            let share = share.expect("a part of a rate is no more than the rate, and not zero");
            let bucket = match former.get(&log) {
                Some(bucket) => bucket.at_rate(share),
                None => TokenBucket::new(share),
            };
            self.log_rates.0.insert(log, bucket);
        }
    }
}

/// How many partitions there are of each log.
fn by_log(partitions: impl Iterator<Item = PartitionId>) -> BTreeMap<LogId, u64> {
    let mut counts = BTreeMap::new();
    for partition in partitions {
        *counts.entry(partition.log()).or_default() += 1;
    }
    counts
}

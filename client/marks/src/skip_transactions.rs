//! `SkipTransactions`, the setting with which an operator has a database skip transactions that it can't apply.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use thiserror::Error;
use waltz_core_client::read_model::SkippedChange;
use waltz_protocol::id::{CreationId, PartitionId, TransactionId};

/// Its values count in addition to those in an application's own settings.
const VARIABLE: &str = "WALTZ_SKIP_TRANSACTIONS";

/// The transactions that a database does not apply. Parse it from the values that stall reports show, separated by commas.
///
/// A value is `PARTITION/ID@LOG_ID`, or `PARTITION/FIRST-LAST@LOG_ID` for an atomic group. For a read model of
/// entities, `PARTITION/ID/INDEX@LOG_ID` names a single change. Because of the log id, a value means nothing in any other log.
///
/// ```
/// use waltz_marks::SkipTransactions;
///
/// assert!("0/17@5f0c2a9e41d7b3c5, 2/40-42@9be1d04c77a2f618".parse::<SkipTransactions>().is_ok());
/// assert!("0/17".parse::<SkipTransactions>().is_err());
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SkipTransactions(BTreeSet<SkipValue>);

/// A text is not a valid [`SkipTransactions`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{value:?} in {origin} does not name a transaction. Copy the value from the stall's report in `waltz status`: it has \
     the form PARTITION/ID@LOG_ID, such as 0/17@5f0c2a9e41d7b3c5. Separate several values by commas"
)]
pub struct SkipTransactionsError {
    value: String,
    origin: &'static str,
}

/// Names one transaction, one atomic group, or one change of an entity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SkipValue {
    pub(crate) partition: PartitionId,
    pub(crate) first: TransactionId,
    pub(crate) last: TransactionId,
    pub(crate) log: CreationId,
    /// The index of the change in its transaction, if the value names only that.
    pub(crate) change: Option<usize>,
}

/// What an instance knows about skips.
#[derive(Debug, Default)]
pub(crate) struct Skips {
    /// The log that the client follows in each partition, even if the table has no column for it.
    pub(crate) logs: BTreeMap<PartitionId, CreationId>,
    /// The values that a warning has called ineffective.
    pub(crate) warned: BTreeSet<SkipValue>,
    /// How many units were skipped since the driver last asked.
    pub(crate) uncounted: u64,
    /// What the application has failed to apply in each partition's latest batch.
    pub(crate) rejections: BTreeMap<PartitionId, Rejection>,
}

#[derive(Debug)]
pub(crate) struct Rejection {
    /// The first transaction of the unit, at which the partition stalls.
    pub(crate) first: TransactionId,
    pub(crate) failed: TransactionId,
    pub(crate) value: Option<SkipValue>,
}

impl SkipTransactions {
    /// Adds the values of the environment variable `WALTZ_SKIP_TRANSACTIONS`.
    ///
    /// # Errors
    /// When the variable has an invalid value.
    pub fn with_environment(mut self) -> Result<Self, SkipTransactionsError> {
        let text = std::env::var_os(VARIABLE).unwrap_or_default();
        self.0.extend(Self::parse(&text.to_string_lossy(), VARIABLE)?.0);
        Ok(self)
    }

    fn parse(text: &str, origin: &'static str) -> Result<Self, SkipTransactionsError> {
        let values = text.split(',').map(str::trim).filter(|value| !value.is_empty());
        let parse = |value: &str| {
            SkipValue::parse(value)
                .ok_or_else(|| SkipTransactionsError { value: value.to_owned(), origin })
        };
        values.map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// The values that name single changes.
    pub(crate) fn changes(&self) -> Vec<SkippedChange> {
        self.0.iter().filter_map(SkipValue::as_change).collect()
    }

    /// The values for a partition of any log whose first transaction is among the `ids`.
    pub(crate) fn beginning_in(&self, partition: PartitionId, ids: Range<u64>) -> Vec<SkipValue> {
        let is_among = |it: &&SkipValue| it.partition == partition && ids.contains(&it.first.0);
        self.0.iter().filter(is_among).copied().collect()
    }
}

impl FromStr for SkipTransactions {
    type Err = SkipTransactionsError;

    fn from_str(text: &str) -> Result<Self, SkipTransactionsError> {
        Self::parse(text, "the transactions to skip")
    }
}

impl SkipValue {
    fn parse(text: &str) -> Option<Self> {
        let (partition, rest) = text.split_once('/')?;
        let (ids, log) = rest.split_once('@')?;
        let ((first, last), change) = match ids.split_once('/') {
            Some((id, index)) => ((id, id), Some(index.parse().ok()?)),
            None => (ids.split_once('-').unwrap_or((ids, ids)), None),
        };
        let value = Self {
            partition: PartitionId(partition.parse().ok()?),
            first: TransactionId(first.parse().ok()?),
            last: TransactionId(last.parse().ok()?),
            log: CreationId(u64::from_str_radix(log, 16).ok()?),
            change,
        };
        // A log id that was not copied whole would otherwise pass for another log.
        (value.first <= value.last && log.len() == 16).then_some(value)
    }

    fn as_change(&self) -> Option<SkippedChange> {
        let &Self { partition, first: id, log, change, .. } = self;
        Some(SkippedChange { partition, id, index: change?, log })
    }
}

impl fmt::Display for SkipValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition: PartitionId(partition), first, last, log, .. } = self;
        match self.as_change() {
            Some(change) => change.fmt(f),
            None if first == last => write!(f, "{partition}/{first}@{log}"),
            None => write!(f, "{partition}/{first}-{last}@{log}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_displayed_as_they_are_parsed() {
        let texts = ["3/17@00000000000000c5", "3/40-42@9be1d04c77a2f618"];
        let setting: SkipTransactions =
            format!(" {} ,{},\r\n", texts[1], texts[0]).parse().unwrap();
        let values = setting.beginning_in(PartitionId(3), 0..41);
        assert_eq!(Vec::from_iter(values.iter().map(SkipValue::to_string)), texts);
        assert_eq!(setting.beginning_in(PartitionId(3), 18..40), []);
        assert_eq!(setting.beginning_in(PartitionId(2), 0..41), []);
    }

    #[test]
    fn only_a_value_with_an_index_names_a_change() {
        let change = "3/17/2@00000000000000c5";
        let setting: SkipTransactions = format!("3/18@00000000000000c5,{change}").parse().unwrap();
        assert_eq!(Vec::from_iter(setting.changes().iter().map(ToString::to_string)), [change]);
    }

    #[test]
    fn a_value_needs_a_partition_ascending_ids_and_a_whole_log_id() {
        let log = "9be1d04c77a2f618";
        let ids = ["17", "0/", "0/9-8", "0/9-", "0/*", "0/9/", "0/8-9/1"]
            .map(|ids| format!("{ids}@{log}"));
        for text in ids.iter().map(String::as_str).chain(["0/17", "0/17@9be1d04c77a2f61"]) {
            let error = text.parse::<SkipTransactions>().expect_err(text);
            assert!(error.to_string().starts_with(&format!("{text:?} in ")), "{error}");
        }
    }
}

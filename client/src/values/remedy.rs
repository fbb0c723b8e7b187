//! `Remedy`, the setting that would end the stall of a database integration, and its place in a stall report.
//!
//! A report has no field for it, so a remedy travels as a short suffix of the error. Nodes pass it on without
//! knowing it. Commands replace the suffix by the full advice.

use std::fmt;

use waltz_core_client::EventKind;
use waltz_protocol::id::TransactionId;

/// Nodes cut off a longer error, and the suffix with it.
const MAX_ERROR_BYTES: usize = 500;
const OPENING: &str = " [remedy: ";
const SKIP: &str = "add to WALTZ_SKIP_TRANSACTIONS: ";
const REPAIR: &str = "repair transaction ";
const OR: &str = ", or ";
const HANDLE: &str = "apply has to handle erasures and repairs";

/// What an operator can do about a transaction that `apply` fails for. It displays as the full advice.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Remedy {
    /// Add this value to the transactions to skip.
    Skip(String),
    /// The transaction is an erasure or a repair.
    Handle,
    /// A read model refuses a change of an entity. Repair that, or skip it.
    Repair {
        /// The transaction that has the change.
        id: TransactionId,
        /// The value that skips the change, or all of its atomic group if the change is not known.
        skip: Option<String>,
    },
}

/// Whether a value of the transactions to skip names a single change.
pub(crate) fn names_change(value: &str) -> bool {
    value.matches('/').count() == 2
}

/// Whether a value has no character that a shell would interpret, and names the stalled transaction `id`. A change may also
/// be in a later member of its atomic group, or in a repair.
fn fits_stall(value: &str, id: TransactionId) -> bool {
    let is_plain = value.chars().all(|it| it.is_ascii_hexdigit() || "/-@".contains(it));
    let first = value.split(['/', '-', '@']).nth(1).and_then(|first| first.parse::<u64>().ok());
    is_plain && first.is_some_and(|first| first == id.0 || (first > id.0 && names_change(value)))
}

impl Remedy {
    /// Chooses by the kind of the transaction that has failed, and the `value` that would skip it.
    pub(crate) fn choose(kind: EventKind, value: Option<String>) -> Option<Self> {
        match (kind, value) {
            (EventKind::Maintenance, None) => Some(Self::Handle),
            (_, value) => value.map(Self::Skip),
        }
    }

    /// Appends the suffix to an error, which is shortened to make room for it.
    pub(crate) fn append_to(&self, error: &str) -> String {
        let suffix = match self {
            Self::Skip(value) => format!("{OPENING}{SKIP}{value}]"),
            Self::Handle => format!("{OPENING}{HANDLE}]"),
            Self::Repair { id, skip: None } => format!("{OPENING}{REPAIR}{id}]"),
            Self::Repair { id, skip: Some(value) } => {
                format!("{OPENING}{REPAIR}{id}{OR}{SKIP}{value}]")
            }
        };
        let room = MAX_ERROR_BYTES.saturating_sub(suffix.len());
        if error.len() <= room {
            return format!("{error}{suffix}");
        }
        let end = error.floor_char_boundary(room.saturating_sub('…'.len_utf8()));
        format!("{}…{suffix}", &error[..end])
    }

    /// Splits the error of a stall at the transaction `id` into the application's own text and the remedy.
    ///
    /// An error may quote data that looks like a suffix. So a value counts only if it fits the stalled transaction.
    pub fn split_off(error: &str, id: TransactionId) -> Option<(&str, Self)> {
        let (own, suffix) = error.strip_suffix(']')?.rsplit_once(OPENING)?;
        let value_in = |text: &str| {
            text.strip_prefix(SKIP).filter(|value| fits_stall(value, id)).map(str::to_owned)
        };
        let remedy = match suffix.strip_prefix(REPAIR) {
            Some(rest) => {
                let (failed, skip) = match rest.split_once(OR) {
                    Some((failed, skip)) => (failed, Some(value_in(skip)?)),
                    None => (rest, None),
                };
                Self::Repair { id: TransactionId(failed.parse().ok()?), skip }
            }
            None if suffix == HANDLE => Self::Handle,
            None => Self::Skip(value_in(suffix)?),
        };
        Some((own, remedy))
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Skip(value) => {
                write!(
                    f,
                    "If the transaction itself is wrong, and no version of the service should apply it, restart the service \
                     with WALTZ_SKIP_TRANSACTIONS={value} (if that variable is set, add the value after a comma). Later \
                     decisions will then ignore the transaction. Keep the setting, because rebuilds need it too."
                )?;
                if value.contains('-') {
                    f.write_str(
                        " This value skips a whole atomic group. Look at all its transactions first: a worker commits \
                         the results of several jobs as one group.",
                    )?;
                }
                Ok(())
            }
            Self::Repair { id, skip } => {
                write!(
                    f,
                    "If the read model's function or its tables are wrong or outdated, correct them, and it continues. If the \
                     change is wrong, call `repair` with its entity's key and transaction {id}, in a client that has this read \
                     model. That replaces all changes of the entity in that transaction."
                )?;
                let Some(value) = skip else { return Ok(()) };
                write!(
                    f,
                    " To keep the change in the entity and leave it out of the rows, restart the service with \
                     WALTZ_SKIP_TRANSACTIONS={value} (if that variable is set, add the value after a comma). Keep the setting, \
                     because rebuilds need it too."
                )?;
                if !names_change(value) {
                    f.write_str(
                        " It is not known which change has failed, so this value skips every change of the transaction and \
                         of its atomic group. Look at them first: the decisions of several callers can share a transaction.",
                    )?;
                }
                Ok(())
            }
            Self::Handle => f.write_str(
                "This is one of Waltz's own records: an erasure or a repair. No option skips it, because a database has to \
                 act on it. Deploy an `apply` that handles its event.",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use waltz_protocol::id::PartitionId;
    use waltz_protocol::wire::stalls::{PartitionStall, StallCause, StallReport};

    use super::*;

    const ID: TransactionId = TransactionId(17);

    /// The error as a node keeps it.
    fn reported(error: String) -> String {
        let stall = PartitionStall {
            partition: PartitionId(0),
            transaction: Some(ID),
            cause: StallCause::Failing,
            duration: Duration::ZERO,
            error: Some(error),
        };
        let mut report =
            StallReport { service: String::new(), instance: String::new(), stalls: vec![stall] };
        report.truncate();
        report.stalls.remove(0).error.unwrap()
    }

    #[test]
    fn a_remedy_reaches_the_operator_after_an_error_of_any_length() {
        let skip = Remedy::Skip("0/17-19@9be1d04c77a2f618".to_owned());
        let change = Some("0/18/3@9be1d04c77a2f618".to_owned());
        let repairs = [change, None].map(|skip| Remedy::Repair { id: TransactionId(18), skip });
        for remedy in [skip, Remedy::Handle].into_iter().chain(repairs) {
            for length in 0..300 {
                let error = "é".repeat(length);
                let text = reported(remedy.append_to(&error));
                let (own, found) = Remedy::split_off(&text, ID).unwrap();
                assert_eq!(found, remedy);
                assert!(own == error || own.ends_with('…') && own.len() > 390, "{own}");
            }
        }
    }

    /// Services and commands of different versions exchange these texts.
    #[test]
    fn the_suffixes_are_pinned() {
        let skip = Remedy::Skip("0/17@9be1d04c77a2f618".to_owned());
        let repair = Remedy::Repair { id: ID, skip: Some("0/17/3@9be1d04c77a2f618".to_owned()) };
        let remedies = [skip, Remedy::Handle, repair];
        let expected = [
            "no [remedy: add to WALTZ_SKIP_TRANSACTIONS: 0/17@9be1d04c77a2f618]",
            "no [remedy: apply has to handle erasures and repairs]",
            "no [remedy: repair transaction 17, or add to WALTZ_SKIP_TRANSACTIONS: 0/17/3@9be1d04c77a2f618]",
        ];
        assert_eq!(remedies.map(|remedy| remedy.append_to("no")), expected);
    }

    #[test]
    fn quoted_data_does_not_pass_for_the_skip_of_another_transaction() {
        for value in ["0/18@9be1d04c77a2f618", "0/17@9be1d04c77a2f618,0/18@0", "0/17@$(id)"] {
            let quoting = Remedy::Skip(value.to_owned()).append_to("invalid JSON:");
            assert_eq!(Remedy::split_off(&quoting, ID), None);
        }
    }
}

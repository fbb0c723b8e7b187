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
const HANDLE: &str = "apply has to handle erasures and repairs";

/// What an operator can do about a transaction that `apply` fails for. It displays as the full advice.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Remedy {
    /// Add this value to the transactions to skip.
    Skip(String),
    /// The transaction is an erasure or a repair.
    Handle,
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
    /// An error may quote data that looks like a suffix. So a value counts only if it names the stalled transaction, and
    /// has no character that a shell would interpret.
    pub fn split_off(error: &str, id: TransactionId) -> Option<(&str, Self)> {
        let (own, suffix) = error.strip_suffix(']')?.rsplit_once(OPENING)?;
        let remedy = match suffix {
            HANDLE => Self::Handle,
            _ => {
                let value = suffix.strip_prefix(SKIP)?;
                let is_plain = value.chars().all(|it| it.is_ascii_hexdigit() || "/-@".contains(it));
                let first = value.split(['/', '-', '@']).nth(1)?;
                (is_plain && first.parse() == Ok(id.0)).then(|| Self::Skip(value.to_owned()))?
            }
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
        for remedy in [skip, Remedy::Handle] {
            for length in 0..300 {
                let error = "é".repeat(length);
                let text = reported(remedy.append_to(&error));
                let (own, found) = Remedy::split_off(&text, ID).unwrap();
                assert_eq!(found, remedy);
                assert!(own == error || own.ends_with('…') && own.len() > 400, "{own}");
            }
        }
    }

    /// Services and commands of different versions exchange these texts.
    #[test]
    fn the_suffixes_are_pinned() {
        let skip = Remedy::Skip("0/17@9be1d04c77a2f618".to_owned());
        let remedies = [skip, Remedy::Handle];
        let expected = [
            "no [remedy: add to WALTZ_SKIP_TRANSACTIONS: 0/17@9be1d04c77a2f618]",
            "no [remedy: apply has to handle erasures and repairs]",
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

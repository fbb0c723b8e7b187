//! `TableName`, the validated name of the marks table, and the numbers of the rows that belong to no partition.
//!
//! A table's name can't be a parameter of a statement, so it becomes part of the SQL text. Accepting only plain
//! identifiers rules out SQL injection, and needs no quoting, which differs between databases.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::{PartitionId, TransactionId};

/// The rows of imports, repairs and skips have the partition numbers from here up to, but without, `i32::MAX`.
pub(crate) const FIRST_IMPORT_ROW: u32 = 1 << 30;

/// The rows that a key may get, in the order in which they are tried. The sequence does not end.
pub(crate) fn rows_for(key: &str) -> impl Iterator<Item = PartitionId> + use<> {
    let hashes =
        std::iter::successors(Some(stable_hash(key.bytes())), |hash| Some(hash.wrapping_add(1)));
    hashes
        .map(|hash| PartitionId(FIRST_IMPORT_ROW + (hash % u64::from(FIRST_IMPORT_ROW - 1)) as u32))
}

/// The key of the row which records that an operator's setting has skipped the transaction or group at `first`.
pub(crate) fn key_of_skip(partition: PartitionId, first: TransactionId) -> String {
    format!("skip {}/{}", partition.0, first.0)
}

/// The longest identifier that all three databases take.
const MAX_IDENTIFIER_BYTES: usize = 63;

/// The name of the table that stores the high-water marks, optionally qualified by a schema.
///
/// Each combination of application and cluster needs its own table, even within one database.
///
/// ```
/// use waltz_marks::TableName;
///
/// assert_eq!(TableName::default().to_string(), "waltz_marks");
/// assert!("orders.waltz_marks".parse::<TableName>().is_ok());
/// assert!("marks; DROP TABLE accounts".parse::<TableName>().is_err());
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableName(String);

/// A string is not a valid [`TableName`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{0:?} can't be the name of a table: use one or two identifiers of ASCII letters, digits and underscores, separated by a dot, each of at most 63 characters and not starting with a digit"
)]
pub struct TableNameError(String);

impl Default for TableName {
    fn default() -> Self {
        Self("waltz_marks".to_owned())
    }
}

impl FromStr for TableName {
    type Err = TableNameError;

    fn from_str(name: &str) -> Result<Self, TableNameError> {
        let parts = name.split('.').count();
        if parts <= 2 && name.split('.').all(is_identifier) {
            Ok(Self(name.to_owned()))
        } else {
            Err(TableNameError(name.to_owned()))
        }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_identifier(text: &str) -> bool {
    text.len() <= MAX_IDENTIFIER_BYTES
        && text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_identifiers_are_names() {
        for name in ["waltz_marks", "_m1", "schema.marks"] {
            assert_eq!(name.parse::<TableName>().expect(name).to_string(), name);
        }
        let long = "m".repeat(MAX_IDENTIFIER_BYTES + 1);
        for name in ["", ".", "a.b.c", "1a", "a b", "a;b", "a-b", "`a`", "\"a\"", "märke", &long] {
            assert_eq!(name.parse::<TableName>(), Err(TableNameError(name.to_owned())));
        }
    }
}

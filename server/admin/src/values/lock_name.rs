//! Parses locks from user input: `NAME:NUMBER`, `NAME=KEY`, or a hash.

use std::str::FromStr;

use waltz_core::locks::{LockId, NotALock, PartitionLocalLock};

/// A lock with the text that names it, `NAME:NUMBER` or `NAME=KEY`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockName {
    /// As it was written.
    pub text: String,
    /// Its id in the log.
    pub id: LockId,
}

impl FromStr for LockName {
    type Err = NotALock;

    fn from_str(text: &str) -> Result<Self, NotALock> {
        Ok(Self { text: text.to_owned(), id: text.parse()? })
    }
}

/// Reads a lock that is looked for: its name, or its hash as transactions show it.
///
/// # Errors
/// When it is neither.
pub fn lock_or_hash(text: &str) -> Result<LockId, NotALock> {
    key_or_hash(text).map(PartitionLocalLock::id)
}

/// Like [`lock_or_hash`], but a name keeps its digest, so that it matches no other key.
///
/// # Errors
/// When it is neither.
pub fn key_or_hash(text: &str) -> Result<PartitionLocalLock, NotALock> {
    let is_hash = text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    match u64::from_str_radix(text, 16) {
        Ok(hash) if is_hash => Ok(LockId(hash).into()),
        _ => text.parse(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_found_by_its_hash_too() {
        let account = LockId::new("account", 7);
        let read = |text: &str| lock_or_hash(text).ok();
        assert_eq!(read("account:7"), Some(account));
        assert_eq!(read(&account.to_string()), Some(account));
        for text in ["", "account", "+123456789abcdef", "0123456789abcde"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}

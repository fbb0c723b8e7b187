//! Locks as applications name them: `PartitionLocalLock`, its digest, and `Tag`, which also keeps the lock's text.
//!
//! Conflicts and indexes use a lock's 64-bit id, for which collisions are easy to compute. Reads also compare a
//! collision-resistant digest, whenever both the record and the query have one.
//!
//! `account:7` and `account=7` have different ids, but must conflict. So a lock whose key is an integer's text has an
//! *alias*: the id of the lock with that number. A record stores the alias as a further lock of the same kind, with
//! [`LockDigest::ALIAS`]. Servers check it like any other id, and readers leave it out of histories and conditions.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;

use sha2::{Digest, Sha256};

use super::id::{Key, LockId, NotALock, split};

/// Waltz's own locks have names with this prefix. Their keys are never numbers, so they need no aliases.
const OWN_PREFIX: &str = "waltz-";

/// The first 24 bytes of the SHA-256 of: the name's length as a little-endian `u64`, the name, and either the byte 0
/// and the little-endian number, or the byte 1 and the key. The top bit of each byte is cleared, so that a label can
/// store the digest as text. That leaves 168 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LockDigest(pub(crate) [u8; Self::BYTES]);

impl LockDigest {
    pub(crate) const BYTES: usize = 24;
    /// Stands for the digest of a lock of which only the id is known.
    pub(crate) const UNKNOWN: Self = Self([0; Self::BYTES]);
    /// Marks a stored lock as the alias of another one.
    pub(crate) const ALIAS: Self = Self([1; Self::BYTES]);

    fn of(name: &str, kind: u8, key: &[u8]) -> Self {
        let length = (name.len() as u64).to_le_bytes();
        let hash = Sha256::new_with_prefix(length).chain_update(name).chain_update([kind]);
        let hash = hash.chain_update(key).finalize();
        Self(std::array::from_fn(|index| hash[index] & 0x7f))
    }

    /// Whether the digests are equal, or one of them is unknown.
    pub(crate) fn agrees_with(self, other: Self) -> bool {
        self == other || self == Self::UNKNOWN || other == Self::UNKNOWN
    }
}

/// A conflict key within one partition, made of a name and a number or key. Nobody holds a lock: it is only checked
/// when a transaction is appended. The text forms are `account:42` for a number and `user=ada` for a key.
///
/// A lock has a 64-bit [id](Self::id) and a digest. Locks with the same id conflict and compare equal. The digest
/// keeps their histories apart, so pass the lock itself to appends and queries, and not its id.
///
/// `account:7` and `account=7` conflict with each other, but have separate histories.
#[derive(Debug, Clone, Copy)]
pub struct PartitionLocalLock {
    pub(crate) id: LockId,
    pub(crate) digest: LockDigest,
    pub(crate) alias: Option<LockId>,
}

// SAFETY: the type has no lifetime or type parameters, which is all that the trait asserts.
#[expect(unsafe_code, reason = "a marker trait without methods")]
unsafe impl castaway::LifetimeFree for PartitionLocalLock {}

impl PartitionLocalLock {
    /// The lock `name:number`.
    pub fn new(name: &str, number: u64) -> Self {
        Self {
            id: LockId::new(name, number),
            digest: LockDigest::of(name, 0, &number.to_le_bytes()),
            alias: None,
        }
    }

    /// The lock `name=key`, for a key of text or bytes. Its id is the hash of `name`, the byte 1 and the key. The hash
    /// is FNV-1a followed by SplitMix64's finalizer, as in `partition_of`, and is the same in
    /// all languages and versions.
    ///
    /// ```
    /// # use waltz_protocol::locks::{LockId, PartitionLocalLock};
    /// let lock = PartitionLocalLock::keyed("user", "ada");
    /// assert_eq!(lock.id(), LockId(0x2ebb_f576_5c57_3505));
    /// ```
    pub fn keyed(name: &str, key: impl AsRef<[u8]>) -> Self {
        let key = key.as_ref();
        let number = printed_integer(key).filter(|_| !name.starts_with(OWN_PREFIX));
        Self {
            id: LockId::keyed(name, key),
            digest: LockDigest::of(name, 1, key),
            alias: number.map(|number| LockId::new(name, number)),
        }
    }

    /// The lock of something that is named by a UUID, given as by `Uuid::as_u128`. Its key is the UUID's lower-case
    /// hyphenated text, as in Python and Java. Passing a `Uuid` to [`Self::keyed`] gives another lock, that of its
    /// 16 bytes.
    ///
    /// ```
    /// # use waltz_protocol::locks::PartitionLocalLock;
    /// assert_eq!(
    ///     PartitionLocalLock::uuid("order", 0x023e4567_089b_02d3_0456_026614174000),
    ///     PartitionLocalLock::keyed("order", "023e4567-089b-02d3-0456-026614174000"),
    /// );
    /// ```
    pub fn uuid(name: &str, uuid: u128) -> Self {
        let digits = format!("{uuid:032x}");
        let groups = [0..8, 8..12, 12..16, 16..20, 20..32].map(|group| &digits[group]);
        Self::keyed(name, groups.join("-"))
    }

    /// Converts the argument of a method that takes a lock. These methods were released with the bound `Into<LockId>`,
    /// which applications implement for their own types. That conversion would drop the digest of a lock.
    #[inline]
    pub(crate) fn of(lock: impl Into<LockId>) -> Self {
        castaway::cast!(lock, PartitionLocalLock).unwrap_or_else(|other| Self::from(other.into()))
    }

    /// Whether both locks have the same name and key. If one was made from a bare id, only the ids are compared.
    pub fn has_key_of(self, other: Self) -> bool {
        self.id == other.id && self.digest.agrees_with(other.digest)
    }

    /// The lock's id in the log.
    pub fn id(self) -> LockId {
        self.id
    }

    /// Whether a conflict that reports `id` concerns this lock. A lock such as `account=7` also conflicts under the id
    /// of `account:7`.
    pub fn conflicts_as(self, id: LockId) -> bool {
        self.id == id || self.alias == Some(id)
    }

    /// Returns the lock without its alias, for a record of Waltz's own whose keys are always texts.
    #[doc(hidden)]
    #[must_use]
    pub fn without_alias(self) -> Self {
        Self { alias: None, ..self }
    }
}

/// Parses a key that is exactly how an `i64` or a `u64` is printed. A negative number becomes its two's complement, as
/// in the locks of Python and Java.
fn printed_integer(key: &[u8]) -> Option<u64> {
    let text = || str::from_utf8(key).ok();
    match key {
        [b'0'] | [b'1'..=b'9', ..] => text()?.parse().ok(),
        [b'-', b'1'..=b'9', ..] => text()?.parse().ok().map(i64::cast_unsigned),
        _ => None,
    }
}

impl From<PartitionLocalLock> for LockId {
    fn from(lock: PartitionLocalLock) -> Self {
        lock.id
    }
}

impl From<LockId> for PartitionLocalLock {
    fn from(id: LockId) -> Self {
        Self { id, digest: LockDigest::UNKNOWN, alias: None }
    }
}

impl fmt::Display for PartitionLocalLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)
    }
}

/// Parses `NAME:NUMBER` or `NAME=KEY`. Everything after the first `=` is the key.
impl FromStr for PartitionLocalLock {
    type Err = NotALock;

    fn from_str(text: &str) -> Result<Self, NotALock> {
        Ok(match split(text)? {
            (name, Key::Number(number)) => Self::new(name, number),
            (name, Key::Text(key)) => Self::keyed(name, key),
        })
    }
}

impl PartialEq for PartitionLocalLock {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for PartitionLocalLock {}

impl PartialOrd for PartitionLocalLock {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for PartitionLocalLock {
    fn cmp(&self, other: &Self) -> Ordering {
        self.id.cmp(&other.id)
    }
}

impl Hash for PartitionLocalLock {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id.hash(state);
    }
}

/// A lock with its text, such as `order=17`. A transaction that is given a tag stores the text, so that readers see
/// the key. Committed bytes can't be erased, so don't tag personal data.
///
/// ```
/// # use waltz_protocol::locks::{PartitionLocalLock, Tag};
/// let tag: Tag = "order=17".parse()?;
/// assert!(tag.lock().has_key_of(PartitionLocalLock::keyed("order", "17")));
/// # Ok::<(), waltz_protocol::locks::NotALock>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Tag {
    lock: PartitionLocalLock,
    text: String,
}

impl Tag {
    /// The lock that the text names.
    pub fn lock(&self) -> PartitionLocalLock {
        self.lock
    }

    /// The text, `NAME:NUMBER` or `NAME=KEY`.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl FromStr for Tag {
    type Err = NotALock;

    fn from_str(text: &str) -> Result<Self, NotALock> {
        Ok(Self { lock: text.parse()?, text: text.to_owned() })
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

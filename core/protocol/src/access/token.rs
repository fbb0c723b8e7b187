//! SHA-256 hashes of client tokens, with constant-time comparison. Nodes store only the hashes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use thiserror::Error;

/// The SHA-256 of a token. A token is long and random, so that it can't be guessed from this.
///
/// ```
/// use waltz_protocol::access::TokenHash;
///
/// let hash = TokenHash::of("a token");
/// assert_eq!(hash.to_string().parse(), Ok(hash));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenHash([u8; 32]);

/// The text is not a valid token hash.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("write a token's hash as the 64 hexadecimal digits of its SHA-256")]
pub struct NotATokenHash;

impl TokenHash {
    /// A hash that no token has: finding one would break SHA-256.
    pub(super) const UNOBTAINABLE: Self = Self([0; 32]);

    /// A token's hash.
    pub fn of(token: &str) -> Self {
        Self(Sha256::digest(token).into())
    }

    /// Whether they are the same, in a time that does not depend on where they differ.
    pub fn matches(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl FromStr for TokenHash {
    type Err = NotATokenHash;

    fn from_str(text: &str) -> Result<Self, NotATokenHash> {
        hex::FromHex::from_hex(text).map(Self).map_err(|_| NotATokenHash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_the_sha_256_of_the_token() {
        let abc = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(TokenHash::of("abc").to_string(), abc);
        assert_eq!(abc.parse(), Ok(TokenHash::of("abc")));
        assert_eq!(abc.to_uppercase().parse(), Ok(TokenHash::of("abc")));
        assert!(TokenHash::of("abc").matches(&TokenHash::of("abc")));
        assert!(!TokenHash::of("abc").matches(&TokenHash::of("abd")));
    }

    #[test]
    fn other_texts_are_none() {
        for text in ["", "abc", &"g".repeat(64), &"a".repeat(63), &"a".repeat(66), &"é".repeat(64)]
        {
            assert_eq!(text.parse::<TokenHash>(), Err(NotATokenHash), "{text}");
        }
    }
}

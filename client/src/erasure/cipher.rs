//! The format of encrypted values: `waltz1.PERSON.SEALED` in the default scope, and `waltz2.SCOPE.PERSON.SEALED` in any
//! other. `PERSON` and `SEALED` are in URL-safe base64 without padding.
//!
//! `SEALED` is a random nonce of 12 bytes and the output of ChaCha20-Poly1305 (RFC 8439). The person's id is its
//! associated data. Blinded values are HMAC-SHA256 in hex.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};

use super::VaultError;
use super::scope::Scope;

const PREFIX: &str = "waltz1.";
const SCOPED_PREFIX: &str = "waltz2.";
/// The length of `SEALED` for an empty value.
const SHORTEST_SEALED: usize = 38;

fn invalid(reason: &str) -> VaultError {
    VaultError::Invalid(reason.to_owned())
}

fn random<const N: usize>(count: usize) -> Result<Vec<[u8; N]>, VaultError> {
    let mut arrays = vec![[0; N]; count];
    SystemRandom::new()
        .fill(arrays.as_flattened_mut())
        .map_err(|_| invalid("the operating system provides no random numbers"))?;
    Ok(arrays)
}

/// Returns random nonces. Sealing a value consumes one.
pub(super) fn nonces(count: usize) -> Result<Vec<Nonce>, VaultError> {
    Ok(random(count)?.into_iter().map(Nonce::assume_unique_for_key).collect())
}

pub(super) struct Token {
    pub(super) scope: Scope,
    pub(super) person: String,
    nonce: [u8; NONCE_LEN],
    sealed: Vec<u8>,
}

impl Token {
    pub(super) fn parse(text: &str) -> Result<Self, VaultError> {
        let parse = || {
            let (scope, rest) = split_scope(text)?;
            let (person, rest) = rest.split_once('.')?;
            let person = String::from_utf8(BASE64.decode(person).ok()?).ok()?;
            let rest = BASE64.decode(rest).ok()?;
            let (nonce, sealed) = rest.split_first_chunk()?;
            Some(Self { scope, person, nonce: *nonce, sealed: sealed.to_vec() })
        };
        parse().ok_or_else(|| {
            invalid("this is not an encrypted value; pass the text that `encrypt` returned")
        })
    }
}

/// Returns the scope of each encrypted value that appears as text in these bytes.
pub(super) fn scopes_in(bytes: &[u8]) -> Vec<Scope> {
    let text = String::from_utf8_lossy(bytes);
    let scope_at = |(start, _): (usize, &str)| {
        let (scope, rest) = split_scope(&text[start..])?;
        // In a binary format, the end of `SEALED` is unknown.
        let is_base64 = |it: char| it.is_ascii_alphanumeric() || it == '-' || it == '_';
        let sealed = rest.trim_start_matches(is_base64).strip_prefix('.')?;
        sealed.get(..SHORTEST_SEALED)?.chars().all(is_base64).then_some(scope)
    };
    text.match_indices("waltz").filter_map(scope_at).collect()
}

/// Returns a value's scope, and the text from `PERSON` on.
fn split_scope(text: &str) -> Option<(Scope, &str)> {
    let Some(rest) = text.strip_prefix(SCOPED_PREFIX) else {
        return Some((Scope::Default, text.strip_prefix(PREFIX)?));
    };
    let (scope, rest) = rest.split_once('.')?;
    Some((Scope::parse(scope).filter(|scope| *scope != Scope::Default)?, rest))
}

pub(super) struct Key([u8; 32]);

impl Key {
    /// Returns new keys in their stored form.
    pub(super) fn generate(count: usize) -> Result<Vec<String>, VaultError> {
        Ok(random::<32>(count)?.iter().map(|key| BASE64.encode(key)).collect())
    }

    pub(super) fn parse(stored: &str) -> Result<Self, VaultError> {
        let bytes = BASE64.decode(stored).ok().and_then(|bytes| bytes.try_into().ok());
        bytes
            .map(Self)
            .ok_or_else(|| invalid("the key store has a corrupt key; restore it from a backup"))
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(
            UnboundKey::new(&CHACHA20_POLY1305, &self.0).expect("the key has 32 bytes"),
        )
    }

    pub(super) fn seal(
        &self,
        scope: Scope,
        person: &str,
        nonce: Nonce,
        value: &[u8],
    ) -> Result<String, VaultError> {
        let mut sealed = [&nonce.as_ref()[..], value].concat();
        let tag = self
            .cipher()
            .seal_in_place_separate_tag(nonce, Aad::from(person), &mut sealed[NONCE_LEN..])
            .map_err(|_| invalid("the value is too long to encrypt"))?;
        sealed.extend_from_slice(tag.as_ref());
        let person = BASE64.encode(person);
        let sealed = BASE64.encode(sealed);
        Ok(match scope {
            Scope::Default => format!("{PREFIX}{person}.{sealed}"),
            Scope::Numbered(_) => format!("{SCOPED_PREFIX}{scope}.{person}.{sealed}"),
        })
    }

    pub(super) fn open(&self, token: &Token) -> Result<Vec<u8>, VaultError> {
        let person = &token.person;
        let mut value = token.sealed.clone();
        let nonce = Nonce::assume_unique_for_key(token.nonce);
        let length = self.cipher().open_in_place(nonce, Aad::from(person), &mut value).map_err(|_| {
            invalid(&format!("a value of person {person:?} can't be decrypted: it was changed, or the key store has another key"))
        })?.len();
        value.truncate(length);
        Ok(value)
    }

    pub(super) fn blind(&self, values: &[impl AsRef<[u8]>]) -> Vec<String> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        values.iter().map(|value| hex::encode(hmac::sign(&key, value.as_ref()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from Python's `cryptography` and `hashlib`.
    #[test]
    fn both_versions_stay_as_they_are() {
        let key = Key::parse("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8").unwrap();
        let sealed = "cDE.AAECAwQFBgcICQoL_5pkdUw3TP-5Ut3moTwTINR984OB";
        for (scope, prefix) in
            [(Scope::Default, "waltz1."), (Scope::Numbered(0xb7), "waltz2.00000000000000b7.")]
        {
            let text = format!("{prefix}{sealed}");
            let binary = [b"waltz1.example.com \xff", text.as_bytes(), b"A\0"].concat();
            assert_eq!(scopes_in(&binary), [scope]);
            let token = Token::parse(&text).unwrap();
            assert_eq!((token.scope, key.open(&token).unwrap()), (scope, b"value".to_vec()));
            let nonce = Nonce::assume_unique_for_key(token.nonce);
            assert_eq!(key.seal(scope, "p1", nonce, b"value").unwrap(), text);
            assert!(key.open(&Token { person: "p2".to_owned(), ..token }).is_err());
        }
        assert!(Token::parse(&format!("waltz2.default.{sealed}")).is_err());
        assert_eq!(
            key.blind(&["value"]),
            ["864b4c7a15be9448736988ee5390bcdd2944f1a49edd4773ee7269e663a299cf"]
        );
    }
}

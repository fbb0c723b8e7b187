//! The format of encrypted values: `waltz1.PERSON.SEALED`, with both parts in URL-safe base64 without padding.
//!
//! `SEALED` is a random nonce of 12 bytes and the output of ChaCha20-Poly1305 (RFC 8439). The person's id is its
//! associated data. Blinded values are HMAC-SHA256 in hex.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac};

use super::VaultError;

const PREFIX: &str = "waltz1.";

fn invalid(reason: &str) -> VaultError {
    VaultError::Invalid(reason.to_owned())
}

fn random<const N: usize>() -> Result<[u8; N], VaultError> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| invalid("the operating system provides no random numbers"))?;
    Ok(bytes)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The name of a person's entry. It is a hash in hex, so a database's collation can't merge two ids.
pub(super) fn entry_name(person: &[u8]) -> String {
    format!("person.{}", hex(digest::digest(&digest::SHA256, person).as_ref()))
}

pub(super) struct Token {
    pub(super) person: String,
    nonce: [u8; NONCE_LEN],
    sealed: Vec<u8>,
}

impl Token {
    pub(super) fn parse(text: &str) -> Result<Self, VaultError> {
        let parse = || {
            let (person, rest) = text.strip_prefix(PREFIX)?.split_once('.')?;
            let (person, rest) =
                (String::from_utf8(BASE64.decode(person).ok()?).ok()?, BASE64.decode(rest).ok()?);
            let (nonce, sealed) = rest.split_first_chunk()?;
            Some(Self { person, nonce: *nonce, sealed: sealed.to_vec() })
        };
        parse().ok_or_else(|| {
            invalid("this is not an encrypted value; pass the text that `encrypt` returned")
        })
    }
}

pub(super) struct Key([u8; 32]);

impl Key {
    /// Returns a new key in its stored form.
    pub(super) fn generate() -> Result<String, VaultError> {
        Ok(BASE64.encode(random::<32>()?))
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

    pub(super) fn seal(&self, person: &str, value: &[u8]) -> Result<String, VaultError> {
        let (nonce, mut sealed) = (random()?, value.to_vec());
        self.cipher()
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(person),
                &mut sealed,
            )
            .map_err(|_| invalid("the value is too long to encrypt"))?;
        Ok(format!(
            "{PREFIX}{}.{}",
            BASE64.encode(person),
            BASE64.encode([&nonce, &sealed[..]].concat())
        ))
    }

    pub(super) fn open(
        &self,
        Token { person, nonce, mut sealed }: Token,
    ) -> Result<Vec<u8>, VaultError> {
        let value = self.cipher().open_in_place(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(&person),
            &mut sealed,
        );
        value.map(|value| value.to_vec()).map_err(|_| {
            invalid(&format!("a value of person {person:?} can't be decrypted: it was changed, or the key store has another key"))
        })
    }

    pub(super) fn blind(&self, value: &[u8]) -> String {
        hex(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), value).as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from Python's `cryptography` and `hashlib`.
    #[test]
    fn version_1_stays_readable() {
        let key = Key::parse("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8").unwrap();
        let token =
            || Token::parse("waltz1.cDE.AAECAwQFBgcICQoL_5pkdUw3TP-5Ut3moTwTINR984OB").unwrap();
        assert_eq!(key.open(token()).unwrap(), b"value");
        assert!(key.open(Token { person: "p2".to_owned(), ..token() }).is_err());
        assert_eq!(
            key.blind(b"value"),
            "864b4c7a15be9448736988ee5390bcdd2944f1a49edd4773ee7269e663a299cf"
        );
        assert_eq!(
            entry_name(b"p1"),
            "person.f64551fcd6f07823cb87971cfb91446425da18286b3ab1ef935e0cbd7a69f68a"
        );
    }
}

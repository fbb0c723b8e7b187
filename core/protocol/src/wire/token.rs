//! A client's token on the wire: the only place where a [`Secret`] is serialized.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serializer};

use super::{ClientRequest, Frame, Message};
use crate::access::TokenHash;
use crate::codec::crc::crc32c;
use crate::text::secret::Secret;

/// Encodes a token as a plain string.
pub(super) fn serialize<S: Serializer>(token: &Secret, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(token.expose())
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Secret, D::Error> {
    String::deserialize(deserializer).map(Secret::new)
}

impl Frame {
    /// If this frame is an `Authenticate` request, returns the same request with an empty token, and the hash of
    /// the token that was removed.
    pub fn without_token(&self) -> Option<(Self, TokenHash)> {
        let (Message::Client(ClientRequest::Authenticate { token }), _) =
            self.clone().open().ok()?
        else {
            return None;
        };
        let empty = Message::Client(ClientRequest::Authenticate { token: Secret::from("") });
        let Self { head, .. } = empty.with(Bytes::new());
        // A node accepts long messages only from admins, so a long request has to stay long.
        let frame = match self.is_long() {
            true => Message::Long { checksum: crc32c(&head) }.with(head),
            false => Self { head, payload: Bytes::new() },
        };
        Some((frame, TokenHash::of(token.expose())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authenticate(token: &str) -> Message {
        Message::Client(ClientRequest::Authenticate { token: token.into() })
    }

    #[test]
    fn a_token_is_sent_as_a_string_and_never_printed() {
        let message = authenticate("sesame");
        let frame = message.frame();
        assert_eq!(&frame.head[..], b"\x05\x0a\x06sesame");
        assert_eq!(Message::decode(&frame.head).as_ref(), Ok(&message));
        let printed = format!("{message:?} {frame:?}");
        assert!(!printed.contains("sesame"), "{printed}");
    }

    #[test]
    fn the_token_is_removed_from_short_and_long_frames() {
        for (token, is_long) in [("sesame".to_owned(), false), ("sesame".repeat(1000), true)] {
            let sent = authenticate(&token).framed(Bytes::new()).expect("it fits");
            let (frame, hash) = sent.without_token().expect("it has a token");
            assert_eq!(hash, TokenHash::of(&token));
            assert_eq!(frame.is_long(), is_long);
            assert_eq!(frame.open(), Ok((authenticate(""), Bytes::new())));
        }
        assert_eq!(Message::Ping.frame().without_token(), None);
    }
}

//! Attachments of protocol 14: values in the frame payload of a message that has no records.
//!
//! An attachment is a format byte, and then the value and its checksum in postcard. Another attachment may follow.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::encoding::{checksum, versioned};

const FORMAT: u8 = 1;

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    versioned(FORMAT, &(value, checksum(value))).into()
}

/// Decodes an attachment. `None` if there is none, or if it is damaged or of another type.
pub(super) fn decode<T: Serialize + DeserializeOwned>(payload: &[u8]) -> Option<T> {
    split(payload).map(|(value, _)| value)
}

/// Like [`decode`], and also returns the bytes after the attachment.
pub(super) fn split<T: Serialize + DeserializeOwned>(payload: &[u8]) -> Option<(T, &[u8])> {
    let ((value, found), rest): ((T, u32), _) =
        postcard::take_from_bytes(payload.strip_prefix(&[FORMAT])?).ok()?;
    (found == checksum(&value)).then_some((value, rest))
}

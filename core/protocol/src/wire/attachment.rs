//! Optional data in the frame payload of a message that has no records. Version 0.1.3 ignores such a payload,
//! so an attachment needs no new protocol version. Nothing about a log's contents may depend on one.
//!
//! | message | attachment |
//! |---|---|
//! | `Open`, `Resume` and `Join`, to a replica | the server's committed mark, for the readiness of a restarted node |
//! | `Consumers`, from a client | a partition; the node replies after a linearizable read of its consumers, or refuses |
//! | `Lineages` of one partition, to a client | `true`, if retention will make its request names fail |
//! | `Standing`, from a client, with the call number 0 | a node that the client can't reach; this request gets no reply |
//! | the same, with the call number [`REPORT_CALL`](super::stalls::REPORT_CALL) | a [`StallReport`](super::stalls::StallReport); no reply either |
//! | the same, with another call number | a client's id; the reply then only has a `bool` that says whether that client is connected |
//! | `Standing`, to a client | the node's `HealthMeasurements`, and then its [`StalledClient`](super::stalls::StalledClient)s, if it has any |
//!
//! The format is a version byte, and then the value and its checksum in postcard. Readers ignore any further bytes,
//! so another attachment may follow.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::encoding::{checksum, versioned};
use crate::version::Version;

const FORMAT: u8 = 1;

/// Encodes an attachment for a peer. Peers of older protocol versions get none, because their payloads are converted
/// as records.
pub fn encode(value: &impl Serialize, peer: Option<Version>) -> Bytes {
    match peer >= Some(Version::HOLDS) {
        true => versioned(FORMAT, &(value, checksum(value))).into(),
        false => Bytes::new(),
    }
}

/// Decodes an attachment. `None` if there is none, or if it is damaged or of an unknown format.
pub fn decode<T: Serialize + DeserializeOwned>(payload: &[u8]) -> Option<T> {
    split(payload).map(|(value, _)| value)
}

/// Like [`decode`], and also returns the bytes after the attachment.
pub fn split<T: Serialize + DeserializeOwned>(payload: &[u8]) -> Option<(T, &[u8])> {
    let ((value, found), rest): ((T, u32), _) =
        postcard::take_from_bytes(payload.strip_prefix(&[FORMAT])?).ok()?;
    (found == checksum(&value)).then_some((value, rest))
}

//! Optional diagnostic data in the frame payload of a message that has no records. Version 0.1.3 ignores such a payload,
//! so an attachment needs no new protocol version. Nothing about a log's contents may depend on one.
//!
//! | message | attachment |
//! |---|---|
//! | `Open`, `Resume` and `Join`, to a replica | the server's committed mark, for the readiness of a restarted node |
//! | `Standing`, from a client | a node that the client can't reach; this request gets no reply |
//! | `Standing`, to a client | the node's [`HealthMeasurements`](crate::measure::HealthMeasurements) |
//!
//! The format is a version byte, and then the value and its checksum in postcard. Readers ignore any further bytes.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use waltz_protocol::codec::encoding::{checksum, versioned};
use waltz_protocol::wire::Version;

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
    let (value, found): (T, u32) = postcard::from_bytes(payload.strip_prefix(&[FORMAT])?).ok()?;
    (found == checksum(&value)).then_some(value)
}

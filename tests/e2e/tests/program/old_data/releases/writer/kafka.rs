//! The requests of the Kafka consumer group `reports`, which reads partition 0 of the log `default`.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};

pub(crate) const GROUP: &str = "reports";
const TOPIC: &str = "default";

pub(crate) fn string(text: &str) -> Vec<u8> {
    [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
}

/// A list of topics that has only the group's partition, up to and including the partition's number.
pub(crate) fn partition_list() -> Vec<u8> {
    [&1i32.to_be_bytes()[..], &string(TOPIC), &1i32.to_be_bytes(), &0i32.to_be_bytes()].concat()
}

/// Sends a request, and returns the response's body.
pub(crate) fn call(address: &str, api: i16, version: i16, body: &[u8]) -> io::Result<Bytes> {
    let mut request = Vec::new();
    request.put_i16(api);
    request.put_i16(version);
    request.put_i32(0); // The correlation id.
    request.put_slice(&string("sample"));
    request.put_slice(body);
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(&u32::try_from(request.len()).unwrap().to_be_bytes())?;
    stream.write_all(&request)?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut response)?;
    Ok(Bytes::from(response).slice(4..))
}

/// Sends OffsetCommit version 2 as a consumer that has assigned its partition itself. Returns whether it is accepted.
pub(crate) fn commit(address: &str, offset: i64, metadata: &str) -> bool {
    let mut body = string(GROUP);
    body.put_i32(-1); // No generation,
    body.put_slice(&string("")); // no member id,
    body.put_i64(-1); // and the default retention.
    body.put_slice(&partition_list());
    body.put_i64(offset);
    body.put_slice(&string(metadata));
    call(address, 8, 2, &body).is_ok_and(|it| it.slice(partition_list().len()..).get_i16() == 0)
}

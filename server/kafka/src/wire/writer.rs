//! Encodes a response. Record batches are linked into it, not copied.

use bytes::{BufMut, Bytes, BytesMut};
use waltz_client::Address;
use waltz_client::operator::NodeId;

use super::request::Header;
use super::{Api, ByTopic};
use crate::error::ErrorCode;

pub(crate) struct Writer {
    /// The finished chunks. The first is a placeholder for the length prefix.
    chunks: Vec<Bytes>,
    tail: BytesMut,
    /// The bytes of the finished chunks that are not record batches.
    written: usize,
    pub(crate) version: i16,
    is_flexible: bool,
}

impl Writer {
    pub(crate) fn answering(&Header { api, version, correlation, .. }: &Header) -> Self {
        let is_flexible = api.is_flexible(version);
        let mut w = Self {
            chunks: vec![Bytes::new()],
            tail: BytesMut::with_capacity(256),
            written: 0,
            version,
            is_flexible,
        };
        w.i32(correlation);
        // A client reads this one response before it knows which headers the broker supports.
        if api != Api::Versions {
            w.tags();
        }
        w
    }

    /// The size of the response without its record batches, whose cursors account for them.
    pub(crate) fn own_bytes(&self) -> usize {
        self.written + self.tail.len()
    }

    pub(crate) fn finish(mut self) -> Vec<Bytes> {
        self.tags();
        self.chunks.push(self.tail.freeze());
        let length = self.chunks.iter().map(Bytes::len).sum::<usize>() as u32;
        self.chunks[0] = Bytes::copy_from_slice(&length.to_be_bytes());
        self.chunks
    }

    fn put(&mut self, bytes: &[u8]) -> &mut Self {
        self.tail.put_slice(bytes);
        self
    }

    pub(crate) fn i8(&mut self, value: i8) -> &mut Self {
        self.put(&value.to_be_bytes())
    }

    pub(crate) fn bool(&mut self, value: bool) -> &mut Self {
        self.i8(value.into())
    }

    pub(crate) fn i16(&mut self, value: i16) -> &mut Self {
        self.put(&value.to_be_bytes())
    }

    pub(crate) fn i32(&mut self, value: i32) -> &mut Self {
        self.put(&value.to_be_bytes())
    }

    pub(crate) fn i64(&mut self, value: i64) -> &mut Self {
        self.put(&value.to_be_bytes())
    }

    pub(crate) fn error(&mut self, error: impl Into<Option<ErrorCode>>) -> &mut Self {
        self.i16(error.into().map_or(0, |code| code as i16))
    }

    /// Writes fields that exist from this version on.
    pub(crate) fn since(
        &mut self,
        version: i16,
        fields: impl FnOnce(&mut Self) -> &mut Self,
    ) -> &mut Self {
        if self.version >= version { fields(self) } else { self }
    }

    /// Writes the throttle time, which exists from this version on and is always zero.
    pub(crate) fn throttle(&mut self, version: i16) -> &mut Self {
        self.since(version, |w| w.i32(0))
    }

    fn length(&mut self, length: usize) -> &mut Self {
        if !self.is_flexible {
            return self.i32(length as i32);
        }
        put_varint(&mut self.tail, length as u64 + 1);
        self
    }

    pub(crate) fn string(&mut self, text: &str) -> &mut Self {
        if self.is_flexible { self.length(text.len()) } else { self.i16(text.len() as i16) }
            .put(text.as_bytes())
    }

    pub(crate) fn nullable_string(&mut self, text: Option<&str>) -> &mut Self {
        match text {
            Some(text) => self.string(text),
            None if self.is_flexible => self.i8(0),
            None => self.i16(-1),
        }
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.length(bytes.len()).put(bytes)
    }

    pub(crate) fn batches(&mut self, batches: Vec<Bytes>) -> &mut Self {
        self.length(batches.iter().map(Bytes::len).sum());
        if !batches.is_empty() {
            self.written += self.tail.len();
            self.chunks.push(self.tail.split().freeze());
            self.chunks.extend(batches);
        }
        self
    }

    /// Writes an array of structures.
    pub(crate) fn array<T>(
        &mut self,
        items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
        mut item: impl FnMut(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        let items = items.into_iter();
        self.length(items.len());
        items.fold(self, |w, one| item(w, one).tags())
    }

    pub(crate) fn empty_array(&mut self) -> &mut Self {
        self.length(0)
    }

    pub(crate) fn one_node(&mut self, node: NodeId) -> &mut Self {
        self.length(1).i32(node.0 as i32)
    }

    /// Writes topics with their partitions. `value` writes what follows a partition's number.
    pub(crate) fn by_topic<T>(
        &mut self,
        topics: ByTopic<T>,
        mut value: impl FnMut(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        self.array(topics, |w, (topic, partitions)| {
            w.string(&topic)
                .array(partitions, |w, (partition, one)| value(w.i32(partition as i32), one))
        })
    }

    /// Writes a broker's id, host and port.
    pub(crate) fn broker(&mut self, (node, address): &(NodeId, Address)) -> &mut Self {
        let (host, port) = address.0.rsplit_once(':').unwrap_or_default();
        self.i32(node.0 as i32)
            .string(host.trim_matches(['[', ']']))
            .i32(port.parse().unwrap_or(-1))
    }

    fn tags(&mut self) -> &mut Self {
        if self.is_flexible { self.i8(0) } else { self }
    }
}

pub(super) fn put_varint(out: &mut impl BufMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

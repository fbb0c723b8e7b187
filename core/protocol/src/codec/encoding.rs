//! Serializes values for messages, files and fingerprints.
//!
//! Each type's encoder is compiled only once, for `Sink`, whether the bytes are stored or just checksummed.

use postcard::ser_flavors::Flavor;
use serde::Serialize;

use crate::codec::crc::crc32c_append;

/// Adds a value's encoding to a buffer.
pub fn append<T: Serialize + ?Sized>(buffer: &mut Vec<u8>, value: &T) {
    write(value, Some(buffer));
}

/// A value's encoding, after a first byte that tells its version.
pub fn versioned<T: Serialize + ?Sized>(version: u8, value: &T) -> Vec<u8> {
    let mut buffer = vec![version];
    append(&mut buffer, value);
    buffer
}

/// A value's encoding.
pub fn encoded<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    let mut buffer = Vec::new();
    append(&mut buffer, value);
    buffer
}

/// The CRC32C of a value's encoding, which nobody keeps.
pub fn checksum<T: Serialize + ?Sized>(value: &T) -> u32 {
    write(value, None)
}

fn write<T: Serialize + ?Sized>(value: &T, kept: Option<&mut Vec<u8>>) -> u32 {
    let sink = Sink { kept, crc: 0, gathered: [0; GATHERED_BYTES], filled: 0 };
    postcard::serialize_with_flavor(value, sink)
        .expect("what is encoded has no floats and no maps of unknown length")
}

const GATHERED_BYTES: usize = 64;

/// Takes an encoding into a buffer or, without one, into a checksum. Small pieces of it are
/// gathered first.
struct Sink<'a> {
    kept: Option<&'a mut Vec<u8>>,
    crc: u32,
    gathered: [u8; GATHERED_BYTES],
    filled: usize,
}

impl Sink<'_> {
    fn flush(&mut self) {
        self.crc = crc32c_append(self.crc, &self.gathered[..self.filled]);
        self.filled = 0;
    }

    fn sum(&mut self, bytes: &[u8]) {
        if self.filled + bytes.len() > GATHERED_BYTES {
            self.flush();
        }
        if bytes.len() > GATHERED_BYTES {
            self.crc = crc32c_append(self.crc, bytes);
        } else {
            self.gathered[self.filled..][..bytes.len()].copy_from_slice(bytes);
            self.filled += bytes.len();
        }
    }
}

impl Flavor for Sink<'_> {
    type Output = u32;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        match &mut self.kept {
            Some(buffer) => buffer.push(byte),
            None => {
                if self.filled == GATHERED_BYTES {
                    self.flush();
                }
                self.gathered[self.filled] = byte;
                self.filled += 1;
            }
        }
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        match &mut self.kept {
            Some(buffer) => buffer.extend_from_slice(bytes),
            None => self.sum(bytes),
        }
        Ok(())
    }

    /// The checksum; 0 where a buffer has the bytes.
    fn finalize(mut self) -> postcard::Result<u32> {
        self.flush();
        Ok(self.crc)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_ways_have_the_same_bytes_however_they_come_in_pieces() {
        let texts: Vec<String> = (0..200).map(|length| "x".repeat(length)).collect();
        for count in 0..texts.len() {
            let expected = postcard::to_stdvec(&texts[..count]).unwrap();
            assert_eq!(encoded(&texts[..count]), expected);
            assert_eq!(versioned(7, &texts[..count]), [&[7], expected.as_slice()].concat());
            assert_eq!(checksum(&texts[..count]), crc32c::crc32c(&expected));
        }
    }
}

//! CRC32C, the checksum of records, frames, journals and archives.
//!
//! With the feature `wide-crc`, which nodes have, long input goes to the processor's widest instructions. Applications
//! need not compile the crates for that.

/// The checksum of some bytes.
#[inline]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc32c_append(0, bytes)
}

/// The checksum of bytes that had the checksum `before`, and these after them.
#[inline]
pub fn crc32c_append(before: u32, bytes: &[u8]) -> u32 {
    #[cfg(feature = "wide-crc")]
    if bytes.len() >= wide::LEAST_BYTES {
        return wide::append(before, bytes);
    }
    crc32c::crc32c_append(before, bytes)
}

#[cfg(feature = "wide-crc")]
mod wide {
    use crc_fast::{CrcAlgorithm, Digest, crc32_iscsi};

    /// Shorter input takes about as long either way.
    pub(crate) const LEAST_BYTES: usize = 256;

    pub(crate) fn append(before: u32, bytes: &[u8]) -> u32 {
        if before == 0 {
            return crc32_iscsi(bytes);
        }
        // A checksum is the inverse of the state that it ends with.
        let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, (!before).into());
        digest.update(bytes);
        digest.finalize() as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Random;

    /// Released formats were written with `crc32c` alone.
    #[test]
    fn every_length_at_every_alignment_has_the_checksum_that_is_stored() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        let mut random = Random::new(1);
        let bytes: Vec<u8> = (0..(1 << 20) + 64).map(|_| random.bits() as u8).collect();
        for length in (0..2100).chain([4096, 65_535, 1 << 20]) {
            for part in (0..64).map(|start| &bytes[start..start + length]) {
                assert_eq!(crc32c(part), crc32c::crc32c(part), "{length} bytes");
                for before in [u32::MAX, random.bits() as u32] {
                    let stored = crc32c::crc32c_append(before, part);
                    assert_eq!(crc32c_append(before, part), stored, "{length} after {before}");
                }
            }
        }
    }
}

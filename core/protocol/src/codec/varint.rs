//! Variable-length integers (LEB128): seven bits per byte, least significant first. The high bit is set if more bytes
//! follow.

use bytes::BufMut;

/// Appends a number.
#[inline]
pub fn write(out: &mut impl BufMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// Takes a number; none if the bytes end before it does, or it is longer than any.
#[inline]
pub fn read(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Small numbers of either sign are small.
pub fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// The number that was [made](zigzag) of it.
pub fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_number_comes_back_in_as_few_bytes_as_it_needs() {
        for bits in 0..=u64::BITS {
            let value = u64::MAX.checked_shr(u64::BITS - bits).unwrap_or(0);
            let mut bytes = Vec::new();
            write(&mut bytes, value);
            assert_eq!(bytes.len(), bits.div_ceil(7).max(1) as usize);
            assert_eq!(read(&mut &bytes[..bytes.len() - 1]), None, "cut short");
            assert_eq!(read(&mut &bytes[..]), Some(value));
            assert_eq!(zigzag(unzigzag(value)), value);
        }
        assert_eq!(read(&mut &[0xff; 20][..]), None, "longer than any");
    }
}

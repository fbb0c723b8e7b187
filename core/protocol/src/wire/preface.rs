//! The preface that routes a connection to one shard of a process: `shard` and a three-digit number. It is sent first,
//! in plain text even if TLS follows. A connection without a preface goes to the first shard.
//!
//! The preface can't be mistaken for a TLS record, or for a frame, whose head would be too long.

/// The length of a preface.
pub const PREFACE_BYTES: usize = 8;

const NAME: &[u8; 5] = b"shard";

/// Says that a connection is to this shard, counted from 0.
pub fn preface(shard: u32) -> [u8; PREFACE_BYTES] {
    let digits = [100, 10, 1].map(|unit| b'0' + (shard / unit % 10) as u8);
    std::array::from_fn(|at| NAME.get(at).copied().unwrap_or_else(|| digits[at - NAME.len()]))
}

/// Whether a preface may begin with this byte.
pub fn may_be_preface(first: u8) -> bool {
    first == NAME[0]
}

/// Which shard a preface names; `None`: this is no preface.
pub fn shard_of(preface: &[u8; PREFACE_BYTES]) -> Option<u32> {
    let digits = preface.strip_prefix(NAME)?;
    let number = |number: u32, digit: &u8| {
        digit.is_ascii_digit().then(|| 10 * number + u32::from(digit - b'0'))
    };
    digits.iter().try_fold(0, number)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::limits::{Limits, MAX_SHARDS};
    use crate::wire::{FrameError, split_frame};

    #[test]
    fn each_shard_has_its_preface_and_no_frame_begins_like_one() {
        assert_eq!(&preface(7), b"shard007");
        for shard in 0..MAX_SHARDS {
            let preface = preface(shard);
            assert!(may_be_preface(preface[0]));
            assert_eq!(shard_of(&preface), Some(shard));
            let mut bytes = BytesMut::from(&[preface, preface].concat()[..]);
            let frame = split_frame(&mut bytes, &Limits::WIDEST);
            assert!(matches!(frame, Err(FrameError::Head { .. })), "{frame:?}");
        }
        assert_eq!((shard_of(b"shard 07"), shard_of(b"Shard007")), (None, None));
    }
}

//! Tests the decoder with hostile input. Real clients check the encodings, in `tests/kafka/`.

use waltz_core::time::Random;

use super::request::{Call, Request, decode};
use super::{APIS, Api};
use crate::error::Malformed;

fn frame(api: Api, version: i16, body: &[u8]) -> Vec<u8> {
    [&(api as i16).to_be_bytes()[..], &version.to_be_bytes(), &[0; 6], body].concat()
}

#[test]
fn random_bodies_of_every_version_are_decoded_or_refused() {
    let mut random = Random::new(1);
    for (api, versions) in APIS {
        for version in versions.clone() {
            let decoded = (0..1000).filter(|_| {
                // Mostly zeros and small counts, which lead deep into a message.
                let body = (0..random.bits() % 120).map(|_| match random.bits() % 32 {
                    0 => random.bits() as u8,
                    1 => 0xff,
                    small @ 2..6 => small as u8 / 2,
                    _ => 0,
                });
                decode(&frame(*api, version, &body.collect::<Vec<_>>())).is_ok()
            });
            assert!(decoded.count() > 0, "no input reached the end of {api:?} {version}");
        }
    }
}

#[test]
fn counts_are_bounded_and_repeated_topics_and_partitions_are_dropped() {
    let huge = frame(Api::Metadata, 1, &i32::MAX.to_be_bytes());
    assert_eq!(decode(&huge).err(), Some(Malformed::TooManyItems));
    let topic = [&b"\0\x01t\0\0\0\x02"[..], &[0; 24]].concat();
    let repeated =
        frame(Api::ListOffsets, 1, &[&b"\0\0\0\0\0\0\0\x02"[..], &topic, &topic].concat());
    let Ok((_, Request::Authenticated(Call::ListOffsets(topics)))) = decode(&repeated) else {
        panic!("it is a request for offsets")
    };
    assert_eq!(Vec::from_iter(topics.iter().map(|(_, partitions)| partitions.len())), [1]);
}

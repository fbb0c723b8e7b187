//! Feeds arbitrary requests to the Kafka listener's decoder, which must neither panic nor allocate by their counts.

#![no_main]

libfuzzer_sys::fuzz_target!(|frame: &[u8]| {
    waltz_kafka::is_well_formed(frame);
});

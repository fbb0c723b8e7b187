//! Fuzzes recovery of a small journal that the input damages or forges: `cargo +nightly fuzz run journal`.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../../runtime/tests/journal/hostile/mod.rs"]
mod hostile;
#[path = "../../../runtime/tests/journal/sample.rs"]
mod sample;

fuzz_target!(|input: &[u8]| hostile::check(input));

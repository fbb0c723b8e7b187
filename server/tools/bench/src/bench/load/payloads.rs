//! The data of the records that benchmarks append.

use std::fmt::Write;

use bytes::Bytes;
use waltz_core::time::Random;

/// JSON repeats after so many bytes: far more than anything compresses at a time.
const JSON_BYTES: usize = 16 << 20;

/// The data of any number of records of one length.
#[derive(Debug, Clone)]
pub(in crate::bench) struct Payloads {
    all: Bytes,
    length: usize,
}

impl Payloads {
    /// The same random bytes for each record.
    pub(in crate::bench) fn same(length: usize) -> Self {
        let mut random = Random::new(length as u64);
        Self { all: (0..length).map(|_| random.bits() as u8).collect(), length }
    }

    /// Parts of a text of events, which compresses as those of a service do.
    pub(in crate::bench) fn json(length: usize) -> Self {
        let mut text = String::new();
        let mut random = Random::new(1);
        while text.len() < JSON_BYTES.max(length) {
            let [from, to, cents] = [(); 3].map(|()| random.bits() % 100_000);
            let state = ["booked", "pending", "refused"][cents as usize % 3];
            let _ = writeln!(
                text,
                r#"{{"event":"Transferred","from":"account-{from}","to":"account-{to}","cents":{cents},"currency":"EUR","state":"{state}"}}"#
            );
        }
        Self { all: text.into(), length }
    }

    /// The data of a record.
    pub(in crate::bench) fn of(&self, number: u64) -> Bytes {
        if self.all.len() == self.length {
            return self.all.clone();
        }
        let different = self.all.len().checked_div(self.length).unwrap_or(1);
        let begin = (number % different as u64) as usize * self.length;
        self.all.slice(begin..begin + self.length)
    }
}

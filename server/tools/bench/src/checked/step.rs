//! The transactions of the self-checking load, each of which increments a counter.

use bytes::Bytes;

/// One step of a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub counter: u32,
    /// What the counter is from here on.
    pub value: u64,
    pub name: Name,
}

/// Names a transaction of the load, however often it is computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Name {
    /// Who submitted it. A lane waits for the end of one before it submits the next.
    pub lane: u64,
    /// How many it had submitted before.
    pub turn: u64,
}

impl Step {
    /// As data of so many bytes, or as many as it takes.
    pub fn encode(self, bytes: usize) -> Bytes {
        let Self { counter, value, name: Name { lane, turn } } = self;
        format!("{:<bytes$}", format!("{counter} {value} {lane} {turn}")).into()
    }

    /// The step in a transaction's data, if it is one.
    pub fn decode(data: &[u8]) -> Option<Self> {
        let mut words = std::str::from_utf8(data).ok()?.split_ascii_whitespace();
        let mut next = || words.next()?.parse::<u64>().ok();
        let counter = next()?.try_into().ok()?;
        let value = next()?;
        let step = Self { counter, value, name: Name { lane: next()?, turn: next()? } };
        words.next().is_none().then_some(step)
    }
}

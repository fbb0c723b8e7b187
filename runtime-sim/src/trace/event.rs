//! One event of a trace: what happened, and whom and what it concerns.

use std::fmt;

use waltz_core::id::{PartitionId, TransactionId};
use waltz_core::io::Address;
use waltz_core::journal::EntryHead;
use waltz_core::time::Time;
use waltz_core::wire::Frame;
use waltz_trace_viewer::{About, Event as Told, Kind, Notes};

use super::hash::Hash;

/// A trace event, which borrows its data. Unless notes are enabled, only free text is formatted, directly into the
/// hash.
#[derive(Debug, Clone, Copy)]
pub struct Event<'a> {
    hosts: [Option<&'a Address>; 2],
    partition: Option<PartitionId>,
    transaction: Option<TransactionId>,
    what: What<'a>,
    /// For readers, as are the words: the hash knows neither.
    kind: Kind,
    words: Option<fmt::Arguments<'a>>,
}

#[derive(Debug, Clone, Copy)]
enum What<'a> {
    Text(fmt::Arguments<'a>),
    Durable(&'a EntryHead),
    Frame { connection: u64, frame: &'a Frame },
}

impl<'a> Event<'a> {
    fn new(hosts: [Option<&'a Address>; 2], what: What<'a>) -> Self {
        let partition = None;
        let transaction = None;
        let kind = Kind::Note;
        let words = None;
        Self { hosts, partition, transaction, what, kind, words }
    }

    /// Something that concerns no host.
    pub fn world(text: fmt::Arguments<'a>) -> Self {
        Self::new([None, None], What::Text(text))
    }

    /// Something that happened on a host.
    pub fn on(host: &'a Address, text: fmt::Arguments<'a>) -> Self {
        Self::new([Some(host), None], What::Text(text))
    }

    /// Something between two hosts.
    pub fn between(one: &'a Address, other: &'a Address, text: fmt::Arguments<'a>) -> Self {
        Self::new([Some(one), Some(other)], What::Text(text))
    }

    /// It concerns this partition.
    #[must_use]
    pub fn of(self, partition: PartitionId) -> Self {
        Self { partition: Some(partition), ..self }
    }

    /// It concerns this transaction.
    #[must_use]
    pub fn of_transaction(self, partition: PartitionId, id: TransactionId) -> Self {
        Self { transaction: Some(id), ..self.of(partition) }
    }

    /// Readers are told that it is of this kind.
    #[must_use]
    pub fn kind(self, kind: Kind) -> Self {
        Self { kind, ..self }
    }

    /// Readers are told it in these words.
    #[must_use]
    pub fn told_as(self, words: fmt::Arguments<'a>) -> Self {
        Self { words: Some(words), ..self }
    }

    /// A host's journal entry became durable.
    pub(crate) fn durable(host: &'a Address, entry: &'a EntryHead) -> Self {
        Self::new([Some(host), None], What::Durable(entry))
    }

    /// A whole frame reached a host over this connection.
    pub(crate) fn received(
        connection: u64,
        (from, to): (&'a Address, &'a Address),
        frame: &'a Frame,
    ) -> Self {
        Self::new([Some(to), Some(from)], What::Frame { connection, frame })
    }

    /// Everything about the event that must be equal in two runs of a seed.
    pub(super) fn feed(&self, hash: &mut Hash) {
        for host in self.hosts.into_iter().flatten() {
            hash.bytes(host.0.as_bytes());
        }
        hash.word(self.partition.map_or(0, |partition| 1 + u64::from(partition.0)));
        hash.word(self.transaction.map_or(0, |id| 1 + id.0));
        match self.what {
            What::Text(text) => fmt::write(hash, text).expect("a hash takes any text"),
            What::Durable(EntryHead::Records { partition, session, first, count, low_water }) => {
                let words = [u64::from(partition.0), session.epoch.0, session.nonce, first.0];
                words.into_iter().for_each(|word| hash.word(word));
                hash.word(u64::from(*count));
                hash.word(low_water.count());
            }
            // A control entry, one of a few.
            What::Durable(entry) => {
                fmt::write(hash, format_args!("{entry:?}")).expect("a hash takes any text");
            }
            What::Frame { connection, frame } => {
                hash.word(connection);
                hash.word(frame.head.len() as u64);
                hash.word(frame.payload.len() as u64);
                let head = crc32c::crc32c(&frame.head);
                let payload = crc32c::crc32c(&frame.payload);
                hash.word(u64::from(head) << 32 | u64::from(payload));
            }
        }
    }

    /// Tells readers of it.
    pub(super) fn note(&self, at: Time, notes: &mut Notes) {
        let [host, peer] = self.hosts.map(|host| host.map(|host| notes.lane(&name_of(host))));
        let event = match self.what {
            What::Durable(entry) => {
                return notes.durable(at, host.expect("a disk has a host"), entry);
            }
            What::Frame { connection, frame } => {
                let (text, kind, about) = waltz_trace_viewer::frame(frame);
                Told { connection: Some(connection), ..Told::new(at, kind, text).about(about) }
            }
            What::Text(text) => {
                let about = match (self.partition, self.transaction) {
                    (Some(partition), Some(id)) => About::transaction(partition, id),
                    (Some(partition), None) => About::partition(partition),
                    _ => About::default(),
                };
                Told::new(at, self.kind, self.words.unwrap_or(text).to_string()).about(about)
            }
        };
        notes.add(Told { host, peer, ..event });
    }
}

/// A host's name for readers: nodes are called as in sessions, `n3`.
pub(crate) fn name_of(host: &Address) -> String {
    host.0.strip_prefix("node ").map_or_else(|| host.0.clone(), |number| format!("n{number}"))
}

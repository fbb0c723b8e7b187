//! Background scrubbing, which reads all durable records at a bounded rate to detect corruption, and probes, which
//! re-read a damaged extent to find out which records are lost.
//!
//! At most one such read is in flight, and probes have priority. A timer drives both, and no work is done between
//! rounds.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::{Context, Ticket};
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::time::Time;

use super::config::ScrubConfig;
use super::decide::Hosted;
use super::reads::Wanted;

/// How many bytes the scrub reads at once, unless a single run is longer.
const READ_BYTES: u32 = 256 << 10;

/// One read of the scrub, or one probe.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Examination {
    /// The partition whose records are read.
    pub(super) partition: PartitionId,
    /// The extents that are read.
    pub(super) wanted: Vec<Wanted>,
    /// Whether the read is part of a scrub round, and so counts towards the rate limit. Probes are not paced.
    is_paced: bool,
}

impl Examination {
    fn bytes(&self) -> u64 {
        let lengths = self.wanted.iter().map(|wanted| u64::from(wanted.extent.run.place.length));
        lengths.sum()
    }
}

/// The scrub's position and schedule, and the queue of probes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Scrub {
    config: ScrubConfig,
    /// The partition and id at which the round continues.
    next: Option<(PartitionId, TransactionId)>,
    due: Option<Time>,
    probes: VecDeque<(PartitionId, Wanted)>,
    in_flight: Option<(Ticket, Examination)>,
    /// Rounds that were finished.
    rounds: u64,
    /// Bytes that rounds have read.
    bytes: u64,
}

impl Scrub {
    /// How many rounds were finished, and how many bytes were read in all of them.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.rounds, self.bytes)
    }

    /// Sets the rate.
    pub(super) fn configure(&mut self, config: ScrubConfig) {
        self.config = config;
    }

    /// Begins the first round.
    pub(super) fn start(&mut self, now: Time) {
        self.due = (self.config.bytes_per_second > 0).then_some(now);
    }

    /// Queues a probe, which reads an extent again to find out which of its records are lost.
    pub(super) fn probe(&mut self, partition: PartitionId, wanted: Wanted) {
        let same = |(of, probe): &(PartitionId, Wanted)| {
            (*of, probe.extent.run) == (partition, wanted.extent.run)
        };
        if !self.probes.iter().any(same) {
            self.probes.push_back((partition, wanted));
        }
    }

    /// The partitions that have a read in flight or a probe queued.
    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> + '_ {
        let probed = self.probes.iter().map(|(partition, _)| *partition);
        probed.chain(self.in_flight.iter().map(|(_, read)| read.partition))
    }

    /// When the next read is due.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.due.filter(|_| self.in_flight.is_none())
    }

    /// Reads what is next, if nothing is in flight and it is time.
    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        hosted: &BTreeMap<PartitionId, Box<Hosted>>,
    ) {
        if self.in_flight.is_some() {
            return;
        }
        // A run that has left the log since its probe was queued may be in a released segment.
        let is_in_log = |(partition, wanted): &(PartitionId, Wanted)| {
            hosted
                .get(partition)
                .is_some_and(|one| !one.replica.ids_in(wanted.extent.run).is_empty())
        };
        let probe = std::iter::from_fn(|| self.probes.pop_front()).find(is_in_log);
        let probe = probe.map(|(partition, wanted)| Examination {
            partition,
            wanted: vec![wanted],
            is_paced: false,
        });
        let is_due = self.due.is_some_and(|due| due <= cx.now);
        let next = probe.or_else(|| is_due.then(|| self.go_on(cx.now, hosted)).flatten());
        if let Some(next) = next {
            self.in_flight = Some((cx.read(Wanted::places(&next.wanted)), next));
        }
    }

    /// Plans the round's next read. Returns `None` and schedules the next round if this round is complete.
    fn go_on(
        &mut self,
        now: Time,
        hosted: &BTreeMap<PartitionId, Box<Hosted>>,
    ) -> Option<Examination> {
        let next = self.next.take();
        let (begin, id) = next.unwrap_or((PartitionId(0), TransactionId::FIRST));
        for (&partition, hosted) in hosted.range(begin..) {
            let replica = &hosted.replica;
            let first = if partition == begin { id } else { TransactionId::FIRST };
            let first = first.max(replica.summary().start.next());
            let wanted = Wanted::locate(replica, first, replica.last(), READ_BYTES);
            if let Some(last) = wanted.last() {
                self.next = Some((partition, last.extent.ids.last.next()));
                return Some(Examination { partition, wanted, is_paced: true });
            }
        }
        self.rounds += 1;
        self.due = Some(now + self.config.interval);
        None
    }

    /// Removes and returns the read with this ticket, if there is one. After a paced read, delays the next read to keep
    /// the configured rate.
    pub(super) fn take(&mut self, ticket: Ticket, now: Time) -> Option<Examination> {
        let (_, read) = self.in_flight.take_if(|(in_flight, _)| *in_flight == ticket)?;
        if read.is_paced {
            let rate = u64::from(self.config.bytes_per_second).max(1);
            self.bytes += read.bytes();
            self.due = Some(now + Duration::from_micros(read.bytes() * 1_000_000 / rate));
        }
        Some(read)
    }
}

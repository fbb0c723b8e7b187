//! Streams committed records to mounted clients. A client that is caught up gets each run (batch of records) as it
//! commits. A lagging client is served from memory or, one read at a time, from storage, within its flow-control
//! credit.

use std::collections::BTreeMap;

use waltz_io::outputs::OutboundMessage;
use waltz_protocol::id::{ClientId, Mark, PartitionId};
use waltz_protocol::record::Run;
use waltz_protocol::wire::{FeedMode, ServerReply};

use super::mount::{Mount, MountStatus, Source};
use super::pacing::FEW;
use super::reads::{Keeper, MountReadPurpose};
use super::recent::Recent;
use super::{Mounts, MountsOutput, MountsOutputs, receipts};
use crate::planted::LeaderBug;

impl Mounts {
    /// Feeds the next committed run to the mounted clients.
    ///
    /// # Panics
    /// When the run does not directly follow the previous run.
    pub fn committed(&mut self, run: &Run, out: &mut MountsOutputs) {
        assert_eq!(self.committed.next(), run.first, "committed runs follow each other");
        self.committed = run.last();
        self.unsettled.committed(self.committed);
        self.recent.push(run);
        self.pacing.committed(run.bytes.len());
        // Refusals are sent before the feed, because a client considers an append lost once the feed has passed it.
        self.verdicts.committed(self.committed, out);
        let refused = self.tell_conflicts(out);
        let defers = self.pacing.is_on && self.mounts.len() > FEW;
        let authors =
            if defers || self.has_receipts { receipts::of_run(run) } else { BTreeMap::new() };
        let at_head = std::mem::take(&mut self.at_head);
        for (client, mut own) in authors {
            if let Some(mount) = self.mounts.get_mut(&client).filter(|mount| mount.gets_receipts) {
                if self.planted.has(LeaderBug::DropReceipt) && own[0].count > 1 {
                    own.remove(0);
                }
                mount.send_receipts(self.partition, self.committed, own, out);
            }
            self.feed(client, out);
        }
        refused.into_iter().for_each(|client| self.feed(client, out));
        for client in at_head {
            match self.mounts.get(&client) {
                Some(mount) if mount.fed() == self.committed => {}
                Some(mount) if defers && mount.status == MountStatus::Ready => self.defer(client),
                _ => self.feed(client, out),
            }
        }
    }

    /// Handles verified, committed records from a read. More records of the same read follow unless `done` is set.
    pub fn records(&mut self, request: u64, run: &Run, done: bool, out: &mut MountsOutputs) {
        match self.reads.purpose(request).copied() {
            Some(MountReadPurpose::Feed(client)) => self.feed_from(client, request, run, out),
            Some(MountReadPurpose::Fetch(fetch)) => self.fetch_from(fetch, request, run, out),
            Some(MountReadPurpose::Nobody) | None => {}
        }
        if done {
            self.finish_read(request, "the records read are others than asked for", out);
        }
    }

    /// Handles a failed read. A feed then waits for [`retry`](Self::retry), and a fetch is refused.
    pub fn read_failed(&mut self, request: u64, reason: &str, out: &mut MountsOutputs) {
        self.finish_read(request, reason, out);
    }

    /// Whether a feed waits for [`retry`](Self::retry).
    pub fn needs_retry(&self) -> bool {
        !self.stuck.is_empty()
    }

    /// Retries the feeds whose storage reads failed. The caller chooses the delay, because this module has no clock and
    /// an immediate retry would be too soon.
    pub fn retry(&mut self, out: &mut MountsOutputs) {
        for client in std::mem::take(&mut self.stuck) {
            self.feed_again(client, out);
        }
    }

    pub(super) fn feed_again(&mut self, client: ClientId, out: &mut MountsOutputs) {
        if let Some(mount) = self.mounts.get_mut(&client) {
            mount.source = Source::Any;
            self.feed(client, out);
        }
    }

    /// Sends a client as many cached records as its credit allows, queues a read on a cache miss, and sends `Ready` if
    /// the mount has become ready.
    pub(super) fn feed(&mut self, client: ClientId, out: &mut MountsOutputs) {
        let Some(mount) = self.mounts.get_mut(&client) else {
            return;
        };
        mount.is_deferred = false;
        mount.skip_ahead(self.partition, self.committed, out);
        while let Some(room) = mount.room().filter(|_| self.committed.includes(mount.next)) {
            match self.recent.read(mount.mode, mount.next, self.committed, room) {
                Some(run) => {
                    self.tail_hits += 1;
                    out.send(fed(self.partition, mount, run));
                }
                None => {
                    self.tail_misses += 1;
                    mount.source = Source::Waiting;
                    self.reads.add_feed(client, Keeper::of(mount.next, self.start));
                }
            }
        }
        if mount.becomes_ready() {
            let mark = mount.fed();
            let conn = mount.conn;
            let mount = mount.id;
            let partition = self.partition;
            let session = self.session;
            out.send(OutboundMessage::reply(
                conn,
                ServerReply::Ready { partition, mount, session, mark },
            ));
        }
        mount.skip_ahead(self.partition, self.committed, out);
        if mount.fed() == self.committed {
            self.at_head.insert(client);
        }
        self.begin_reads(out);
    }

    /// Sends a client the records of a run that was read for it, as far as its credit allows.
    fn feed_from(&mut self, client: ClientId, request: u64, run: &Run, out: &mut MountsOutputs) {
        self.charge(request, run.bytes.len() as i64);
        let awaits = |mount: &&mut Mount| mount.awaits(request);
        let Some(mount) = self.mounts.get_mut(&client).filter(awaits) else {
            return;
        };
        let headers = (mount.mode == FeedMode::Headers).then(|| run.without_data());
        let run = headers.as_ref().unwrap_or(run);
        while let Some(part) = mount.part_of(run, self.committed) {
            out.send(fed(self.partition, mount, part));
        }
    }

    /// Completes a read. `reason` is reported to a fetch that has not received its record.
    fn finish_read(&mut self, request: u64, reason: &str, out: &mut MountsOutputs) {
        match self.reads.end(request) {
            Some(MountReadPurpose::Feed(client)) => self.finish_feed_read(client, request, out),
            Some(MountReadPurpose::Fetch(fetch)) if self.moved_to_archive(fetch, request) => {
                self.reads.add_fetch(fetch, Keeper::Archive);
            }
            Some(MountReadPurpose::Fetch(fetch)) => self.fail_fetch(fetch, reason, out),
            Some(MountReadPurpose::Nobody) | None => {}
        }
        self.begin_reads(out);
    }

    fn finish_feed_read(&mut self, client: ClientId, request: u64, out: &mut MountsOutputs) {
        self.charge(request, -i64::from(self.config.read_bytes));
        let Some(mount) = self.mounts.get_mut(&client) else {
            return;
        };
        match mount.source {
            Source::Reading { request: awaited, from } if awaited == request => {
                if mount.next == from {
                    mount.source = Source::Stuck;
                    match Keeper::asked(request) {
                        Keeper::Storage => self.stuck.insert(client),
                        Keeper::Archive if self.planted.has(LeaderBug::ForgetUnarchived) => false,
                        Keeper::Archive => self.unarchived.insert(client),
                    };
                } else {
                    mount.source = Source::Any;
                    if self.planted.has(LeaderBug::FeedGap) {
                        skip_run(mount, &self.recent, self.committed);
                    }
                    if Keeper::asked(request) == Keeper::Archive
                        && self.planted.has(LeaderBug::SkipUnarchived)
                    {
                        mount.next = mount.next.max(self.start.next());
                    }
                    self.feed(client, out);
                }
            }
            _ => {}
        }
    }

    /// Begins as many of the waiting reads as may be in flight.
    pub(super) fn begin_reads(&mut self, out: &mut MountsOutputs) {
        while let Some((request, purpose)) = self.reads.begin(self.pacing.allows_catching_up()) {
            let read = match purpose {
                MountReadPurpose::Feed(client) => self.begin_feed_read(client, request),
                MountReadPurpose::Fetch(fetch) => Some(fetch.read(request)),
                MountReadPurpose::Nobody => None,
            };
            // An ended mount's read is removed from the queue, so every queued read still has a recipient.
            out.push(read.expect("a waiting read is for somebody"));
        }
    }

    fn charge(&mut self, request: u64, bytes: i64) {
        if Keeper::asked(request) == Keeper::Storage {
            self.pacing.charge(bytes);
        }
    }

    fn begin_feed_read(&mut self, client: ClientId, request: u64) -> Option<MountsOutput> {
        // Reserve the largest possible size from the catch-up budget until the read ends.
        self.charge(request, self.config.read_bytes.into());
        let mount = self.mounts.get_mut(&client)?;
        let first = mount.next;
        mount.source = Source::Reading { request, from: first };
        let in_memory = self.recent.first(mount.mode).filter(|recent| first < *recent);
        let to = in_memory.map_or(self.committed, Mark::before);
        let max_bytes = mount.credit.clamp(1, self.config.read_bytes.into()) as u32;
        Some(match Keeper::asked(request) {
            Keeper::Storage => MountsOutput::Read { request, first, to, max_bytes },
            Keeper::Archive => {
                let to = to.min(self.start);
                MountsOutput::ReadArchive { request, first, to, max_bytes }
            }
        })
    }
}

/// The bug [`LeaderBug::FeedGap`]: advances the feed past the next cached run without sending it.
fn skip_run(mount: &mut Mount, recent: &Recent, committed: Mark) {
    if let Some(run) = recent.read(mount.mode, mount.next, committed, usize::MAX) {
        mount.next = run.last().next();
    }
}

/// Counts a run as sent to a mount, and returns the message that carries it.
fn fed(partition: PartitionId, mount: &mut Mount, run: Run) -> OutboundMessage {
    mount.sent(&run);
    let Run { first, count, bytes, .. } = run;
    let reply = ServerReply::Feed { partition, mount: mount.id, first, count };
    OutboundMessage::Reply { conn: mount.conn, reply, payload: bytes }
}

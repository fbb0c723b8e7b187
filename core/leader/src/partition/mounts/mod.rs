//! Manages the mounts of one partition during one session. A mount is a client's attachment to the partition: it
//! carries the client's feed of committed records and, once it is ready, lets the client append.
//!
//! ```text
//!   mount ──▶ Mounted ──▶ Feed … Feed ──▶ Ready ──▶ Feed …
//!     │                    ▲               ▲
//!     └─▶ a quorum round ──│───────────────┤  the round has succeeded, and this client's earlier
//!                          │               │  appends are decided and were all fed
//!     credit ──────────────┘
//! ```
//!
//! Invariants: a client has at most one mount, its newest; a feed has no duplicates, no gaps except the ranges that
//! `receipts.rs` skips, and never passes the committed mark; a client whose mark belongs to another log gets no feed;
//! feeds use credit-based flow control, so the server stores only a position for a slow client; at most one quorum
//! round (leadership check) is in flight; [`MountsConfig`] bounds everything that is in flight or buffered.
//!
//! Of a client's closed mounts, only the last assigned transaction id is remembered (`unsettled.rs`), until it is
//! committed. That is enough: an append must name a ready mount, so appends of a closed mount are refused, and a late
//! mount request only feeds a connection that the client has abandoned.
//!
//! This module does not depend on the sequencer or the lock table. Its owner sequences and replicates records,
//! reports commits and completed quorum rounds, and performs the reads.

mod archived;
#[cfg(test)]
mod archived_tests;
mod calls;
mod conflicts;
mod feeding;
mod invariants;
mod mount;
mod pacing;
#[cfg(test)]
mod pacing_tests;
mod reads;
mod receipts;
mod recent;
mod rounds;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod trimming;
mod unsettled;
#[cfg(test)]
mod verdict_tests;
mod verdicts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conflicts::Conflicts;
use mount::{Mount, MountStatus, Source};
use pacing::Pacing;
use reads::MountReads;
use recent::Recent;
use rounds::Rounds;
use serde::{Deserialize, Serialize};
use unsettled::Unsettled;
use verdicts::Verdicts;
use waltz_io::outputs::{OutboundMessage, Outputs};
use waltz_protocol::id::{
    ClientId, CreationId, Generation, Mark, MountId, PartitionId, SessionId, TransactionId,
};
use waltz_protocol::log::lineage::Lineage;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::planted::Planted;
use waltz_protocol::wire::{FeedMode, MountRefusal, ServerReply, Skip};

use crate::measure::MountMeasurements;
use crate::planted::LeaderBug;

/// Bounds of one partition's mounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountsConfig {
    /// The maximum number of mounted clients.
    pub mounts: usize,
    /// The maximum number of conflict responses per mount that wait for the conflicting record to commit.
    pub held_conflicts: usize,
    /// The maximum number of high-water mark requests that wait for a quorum round, and separately of verdicts and of
    /// queued fetches.
    pub calls: usize,
    /// The maximum number of storage reads in flight.
    pub reads: usize,
    /// The maximum number of archive reads in flight. 0 means that there is no archive, so trimmed records are gone.
    pub archive_reads: usize,
    /// The maximum size of one read.
    pub read_bytes: u32,
    /// Bytes of the newest committed records kept in memory.
    pub tail_bytes: usize,
    /// Bytes of the newest committed records kept without their data, while any feed carries only headers.
    pub header_tail_bytes: usize,
}

impl Default for MountsConfig {
    fn default() -> Self {
        Self {
            mounts: 16_384,
            held_conflicts: 4096,
            calls: 4096,
            reads: 16,
            archive_reads: 0,
            read_bytes: 1 << 20,
            tail_bytes: 4 << 20,
            header_tail_bytes: 1 << 20,
        }
    }
}

/// Identifies a mount, together with its client and connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountName {
    pub conn: ConnectionId,
    /// The client at its other end.
    pub client: ClientId,
    /// The id that the client chose for the mount.
    pub mount: MountId,
}

/// A client's request to mount a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountRequest {
    pub name: MountName,
    /// The generation of the partition's assignment, as the client knows it.
    pub generation: Generation,
    /// The mark up to which the client has applied the log.
    pub after: Mark,
    /// Whether the feed carries whole records or only headers.
    pub mode: FeedMode,
    /// The initial flow-control credit, in bytes of payload.
    pub credit: u32,
    /// The log that `after` refers to, according to the client.
    pub log: Option<CreationId>,
}

/// An event from the mounts for their owner. Messages to clients are separate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountsOutput {
    /// Read committed records; answered by [`Mounts::records`] or [`Mounts::read_failed`].
    Read {
        /// The read's request number.
        request: u64,
        /// The first record.
        first: TransactionId,
        /// The last record.
        to: Mark,
        /// Roughly how many bytes at most; at least one record is wanted.
        max_bytes: u32,
    },
    /// Read trimmed records from the archive; answered by [`Mounts::records`],
    /// [`Mounts::read_failed`] or [`Mounts::not_archived`].
    ReadArchive {
        /// The read's request number.
        request: u64,
        /// The first record.
        first: TransactionId,
        /// The last record.
        to: Mark,
        /// How many bytes at most; at least one record is wanted.
        max_bytes: u32,
    },
    /// Begin a quorum round; [`Mounts::confirmed`] follows unless the session ends.
    Confirm {
        /// The round's number.
        round: u64,
    },
}

/// The buffer for the mounts' outbound messages and events.
pub type MountsOutputs = Outputs<MountsOutput>;

/// All mounts of one partition in one open session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mounts {
    config: Arc<MountsConfig>,
    partition: PartitionId,
    lineage: Lineage,
    generation: Generation,
    session: SessionId,
    /// Everything up to here was trimmed.
    start: Mark,
    committed: Mark,
    mounts: BTreeMap<ClientId, Mount>,
    connections: BTreeSet<(ConnectionId, ClientId)>,
    /// The clients that have been sent every committed record.
    at_head: BTreeSet<ClientId>,
    /// The clients whose storage read failed.
    stuck: BTreeSet<ClientId>,
    /// The clients whose archive read failed.
    unarchived: BTreeSet<ClientId>,
    recent: Recent,
    reads: MountReads,
    rounds: Rounds,
    conflicts: Conflicts,
    verdicts: Verdicts,
    unsettled: Unsettled,
    pacing: Pacing,
    /// Whether any client has asked for receipts.
    has_receipts: bool,
    /// Whether fetches and the feeds of new mounts wait for a quorum round.
    confirms_reads: bool,
    /// Feed reads served from memory.
    tail_hits: u64,
    /// Feed reads that missed the in-memory cache.
    tail_misses: u64,
    planted: Planted,
}

impl Mounts {
    /// No mounts yet, in a session that has just opened with everything up to `committed`.
    pub fn new(
        config: Arc<MountsConfig>,
        (partition, log): (PartitionId, CreationId),
        generation: Generation,
        session: SessionId,
        committed: Mark,
    ) -> Self {
        Self {
            recent: Recent::new(config.tail_bytes, config.header_tail_bytes),
            reads: MountReads::new(config.reads, config.archive_reads),
            config,
            partition,
            lineage: Lineage::unforked(log),
            generation,
            session,
            start: Mark::NONE,
            committed,
            mounts: BTreeMap::new(),
            connections: BTreeSet::new(),
            at_head: BTreeSet::new(),
            stuck: BTreeSet::new(),
            unarchived: BTreeSet::new(),
            rounds: Rounds::default(),
            conflicts: Conflicts::default(),
            verdicts: Verdicts::default(),
            unsettled: Unsettled::default(),
            pacing: Pacing::default(),
            has_receipts: false,
            confirms_reads: false,
            tail_hits: 0,
            tail_misses: 0,
            planted: Planted::NONE,
        }
    }

    /// Sets the mark up to which the log is trimmed.
    #[must_use]
    pub fn with_start(self, start: Mark) -> Self {
        Self { start, ..self }
    }

    /// Sets the log's lineage: its current identity and the identities of its ancestors.
    #[must_use]
    pub fn with_lineage(self, lineage: Lineage) -> Self {
        Self { lineage, ..self }
    }

    /// Updates the lineage of the same log, when more of its ancestors have become known.
    pub fn learn(&mut self, lineage: Lineage) {
        assert_eq!(lineage.log(), self.lineage.log(), "a session is of one log");
        self.lineage = lineage;
    }

    /// The log's current and earlier identities.
    pub fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// Enables a deliberate bug, for simulations.
    #[must_use]
    pub fn with_planted(self, planted: Planted) -> Self {
        Self { planted, ..self }
    }

    /// Sets whether later fetches and the feeds of later mounts wait for a quorum round.
    pub(super) fn set_confirms_reads(&mut self, confirms_reads: bool) {
        self.confirms_reads = confirms_reads;
    }

    /// How many clients are mounted.
    pub fn mounted(&self) -> usize {
        self.mounts.len()
    }

    /// The number of mounted clients and the progress of their feeds.
    pub fn measure(&self) -> MountMeasurements {
        let furthest =
            self.mounts.values().filter(|mount| !mount.is_deferred).map(Mount::fed).min();
        let behind = |fed: Mark| self.committed.count().saturating_sub(fed.count());
        MountMeasurements {
            mounted: self.mounts.len() as u64,
            at_head: (self.at_head.len()
                + self.mounts.values().filter(|mount| mount.is_deferred).count())
                as u64,
            largest_lag: furthest.map_or(0, behind),
            tail_hits: self.tail_hits,
            tail_misses: self.tail_misses,
        }
    }

    /// The memory used by cached committed records, including the `kept` bytes that the sequencer shares with this
    /// cache.
    pub fn recent_bytes(&self, kept: usize) -> usize {
        self.recent.bytes(kept)
    }

    /// Clears the cache of committed records. Feeds and fetches then read those records from storage.
    pub fn forget_recent(&mut self) {
        self.recent.clear();
    }

    /// Handles a client's mount request.
    pub fn mount(&mut self, request: MountRequest, out: &mut MountsOutputs) {
        let MountRequest { name, after, mode, credit, .. } = request;
        let source = self.archive_read_after(name.client, after).unwrap_or(Source::Any);
        if let Err(reason) = self.make_room(&request, out) {
            return self.refuse_mount(name.conn, name.mount, reason, out);
        }
        let round = self.rounds.add_mount(name.client);
        let numbered = self.unsettled.take(name.client);
        let status = match self.planted.has(LeaderBug::ReadyWithoutRound) {
            true => MountStatus::Confirmed { target: numbered.max(self.committed) },
            false => MountStatus::Unconfirmed { round, after, delays_feed: self.confirms_reads },
        };
        let mount = Mount {
            id: name.mount,
            conn: name.conn,
            mode,
            credit: credit.into(),
            next: after.next(),
            source,
            status,
            held: 0,
            sequence: None,
            numbered,
            skip: Skip::Nothing,
            gets_receipts: false,
            is_deferred: false,
            is_queued: false,
        };
        self.mounts.insert(name.client, mount);
        self.connections.insert((name.conn, name.client));
        self.recent.add_feed(mode);
        let partition = self.partition;
        let mount = name.mount;
        let session = self.session;
        let mounted = ServerReply::Mounted { partition, mount, session, log: self.lineage.log() };
        out.send(OutboundMessage::reply(name.conn, mounted));
        self.feed(name.client, out);
        self.begin_round(out);
    }

    /// Ends the client's older mount, if any, and checks whether the new mount can be accepted.
    fn make_room(
        &mut self,
        &MountRequest { name, generation, after, log, .. }: &MountRequest,
        out: &mut MountsOutputs,
    ) -> Result<(), MountRefusal> {
        if generation != self.generation {
            return Err(MountRefusal::Generation { current: self.generation });
        }
        match self.mounts.get(&name.client).map(|mount| (mount.id, mount.conn)) {
            Some((newest, conn)) if newest >= name.mount => {
                // A duplicate request is answered with `Unmounted`, so the mount must really end.
                if newest == name.mount && conn == name.conn {
                    self.remove(name.client);
                }
                return Err(MountRefusal::Replaced);
            }
            Some((older, conn)) => {
                self.remove(name.client);
                out.send(self.unmounted(conn, older, MountRefusal::Replaced));
            }
            None => {}
        }
        // Marks of different logs can't be compared. The client must first learn the new identity, and then decides
        // whether its mark from an ancestor is valid in this log.
        let own = self.lineage.log();
        if let Some(client) = log
            && client != own
        {
            return Err(match self.lineage.forked_after(client) {
                Some(shared) => MountRefusal::Forked { client, log: own, shared },
                None => MountRefusal::OtherLog { client, log: own },
            });
        }
        if after < self.start && !self.has_archive() {
            return Err(MountRefusal::Trimmed { start: self.start });
        }
        if self.mounts.len() >= self.config.mounts {
            return Err(MountRefusal::Busy);
        }
        Ok(())
    }

    /// Adds flow-control credit to a mount. Credit for an ended mount is ignored.
    pub fn credit(&mut self, name: MountName, bytes: u32, out: &mut MountsOutputs) {
        if let Some(mount) = self.mount_named(name) {
            mount.credit = mount.credit.saturating_add(bytes.into());
            self.feed(name.client, out);
        }
    }

    /// A client ends a mount.
    pub fn unmount(&mut self, name: MountName, out: &mut MountsOutputs) {
        if self.mount_named(name).is_some() {
            self.remove(name.client);
        }
        out.send(self.unmounted(name.conn, name.mount, MountRefusal::Asked));
    }

    /// Drops the mounts and calls of a closed connection.
    pub fn closed(&mut self, conn: ConnectionId) {
        for client in self.clients_of(conn) {
            self.remove(client);
        }
        self.rounds.remove_connection(conn);
        self.verdicts.closed(conn);
        self.reads.remove_connection(conn);
    }

    /// Whether a mount may append. It must be the client's newest mount, be used over its own connection and in this
    /// session, and have been sent `Ready`.
    pub fn admits(&self, name: MountName, session: SessionId) -> bool {
        session == self.session
            && self.mounts.get(&name.client).is_some_and(|mount| {
                let is_newest = (mount.id, mount.conn) == (name.mount, name.conn);
                (is_newest || self.planted.has(LeaderBug::AcceptStaleMount))
                    && mount.status == MountStatus::Ready
            })
    }

    /// Whether `sequence` is higher than all earlier sequence numbers of the client's mount, and remembers it if so.
    /// This ensures that no ReqId is appended twice, whatever a client sends.
    pub fn is_new(&mut self, client: ClientId, sequence: u64) -> bool {
        self.mounts.get_mut(&client).is_some_and(|mount| {
            let new = mount.sequence.is_none_or(|last| last < sequence);
            mount.sequence = mount.sequence.max(Some(sequence));
            new
        })
    }

    /// Notes `last` as the last transaction id assigned to a client with an admitted mount.
    ///
    /// # Panics
    /// When the client is not mounted.
    pub fn numbered(&mut self, client: ClientId, last: Mark) {
        self.mounts.get_mut(&client).expect("it was admitted").numbered = last;
    }

    /// A quorum round begun for [`MountsOutput::Confirm`] has succeeded; `mark` is the session's
    /// high-water mark then.
    ///
    /// # Panics
    /// When `mark` is beyond the last run passed to [`committed`](Self::committed).
    pub fn confirmed(&mut self, round: u64, mark: Mark, out: &mut MountsOutputs) {
        assert!(mark <= self.committed, "{mark} is confirmed before it is committed");
        let Some((clients, calls)) = self.rounds.succeeded(round) else {
            return;
        };
        self.verdicts.confirmed(round, out);
        for call in calls {
            self.confirm_call(call, mark, out);
        }
        for client in clients {
            self.confirm_mount(client, mark, out);
        }
        self.begin_round(out);
    }

    fn confirm_mount(&mut self, client: ClientId, mark: Mark, out: &mut MountsOutputs) {
        let Some(mount) = self.mounts.get_mut(&client) else {
            return;
        };
        let MountStatus::Unconfirmed { after, .. } = mount.status else {
            return;
        };
        if after > mark {
            let conn = mount.conn;
            let id = mount.id;
            self.remove(client);
            let reason = MountRefusal::AheadOfLog { client: after, log: mark };
            out.send(self.unmounted(conn, id, reason));
            return;
        }
        let target = match self.planted.has(LeaderBug::ReadyWithoutDrain) {
            true => mark,
            false => mount.numbered.max(mark),
        };
        mount.status = MountStatus::Confirmed { target };
        self.feed(client, out);
    }

    /// Handles a trim. Unless there is an archive, mounts that still need trimmed records are ended.
    pub fn trimmed(&mut self, start: Mark, out: &mut MountsOutputs) {
        if start <= self.start {
            return;
        }
        // A client must not count as behind only because it was deferred.
        let deferred =
            self.mounts.iter().filter(|(_, mount)| mount.is_deferred && mount.fed() < start);
        for client in deferred.map(|(client, _)| *client).collect::<Vec<_>>() {
            self.feed(client, out);
        }
        self.start = start;
        if self.has_archive() {
            self.look_in_archive();
            return self.begin_reads(out);
        }
        let behind = self.mounts.iter().filter(|(_, mount)| mount.fed() < start);
        let behind: Vec<_> =
            behind.map(|(client, mount)| (*client, mount.conn, mount.id)).collect();
        for (client, conn, id) in behind {
            self.remove(client);
            self.refuse_mount(conn, id, MountRefusal::Trimmed { start }, out);
        }
        self.begin_reads(out);
    }

    /// Whether this record is the next to be committed.
    pub fn is_next(&self, id: TransactionId) -> bool {
        self.committed.next() == id
    }

    /// Requests, for the owner, a quorum round that starts after this call. Returns the round's number.
    pub fn want_round(&mut self, out: &mut MountsOutputs) -> u64 {
        let round = self.rounds.want();
        self.begin_round(out);
        round
    }

    /// Whether a quorum round is in flight.
    pub fn awaits_round(&self) -> bool {
        self.rounds.is_in_flight()
    }

    /// Ends all mounts and refuses all calls, because the session is over. Delayed conflicts are not sent: the client
    /// learns the outcome of those appends from its next mount.
    pub fn end(mut self, reason: MountRefusal, out: &mut MountsOutputs) {
        for mount in self.mounts.values() {
            out.send(self.unmounted(mount.conn, mount.id, reason.clone()));
        }
        self.verdicts.end(out);
        self.end_calls(out);
    }

    fn clients_of(&self, conn: ConnectionId) -> Vec<ClientId> {
        let range = (conn, ClientId(0))..=(conn, ClientId(u64::MAX));
        self.connections.range(range).map(|(_, client)| *client).collect()
    }

    /// Returns the mount with this name, if it is the client's current mount.
    fn mount_named(&mut self, name: MountName) -> Option<&mut Mount> {
        let mount = self.mounts.get_mut(&name.client)?;
        ((mount.id, mount.conn) == (name.mount, name.conn)).then_some(mount)
    }

    /// Removes a client's mount from all indexes and queues.
    fn remove(&mut self, client: ClientId) {
        let Some(mount) = self.mounts.remove(&client) else {
            return;
        };
        if mount.numbered > self.committed {
            self.unsettled.leave(client, mount.numbered);
        }
        self.connections.remove(&(mount.conn, client));
        self.at_head.remove(&client);
        self.stuck.remove(&client);
        self.unarchived.remove(&client);
        self.recent.remove_feed(mount.mode);
        if let MountStatus::Unconfirmed { round, .. } = mount.status {
            self.rounds.remove_mount(round, client);
        }
        if mount.source == Source::Waiting {
            self.reads.cancel_feed(client);
        }
    }

    fn begin_round(&mut self, out: &mut MountsOutputs) {
        if let Some(round) = self.rounds.begin() {
            out.push(MountsOutput::Confirm { round });
        }
    }

    /// Tells a client why it has no mount, after a quorum round if the client would take the reason as final.
    fn refuse_mount(
        &mut self,
        conn: ConnectionId,
        mount: MountId,
        reason: MountRefusal,
        out: &mut MountsOutputs,
    ) {
        use MountRefusal::{Forked, OtherLog, Trimmed};
        if matches!(reason, Trimmed { .. } | OtherLog { .. } | Forked { .. }) {
            let reply = ServerReply::Unmounted { partition: self.partition, mount, reason };
            self.send_verdict(conn, reply, None, out);
        } else {
            out.send(self.unmounted(conn, mount, reason));
        }
    }

    fn unmounted(
        &self,
        conn: ConnectionId,
        mount: MountId,
        reason: MountRefusal,
    ) -> OutboundMessage {
        OutboundMessage::reply(
            conn,
            ServerReply::Unmounted { partition: self.partition, mount, reason },
        )
    }
}

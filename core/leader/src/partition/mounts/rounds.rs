//! Batches mounts and client calls into quorum rounds, which confirm leadership like Raft's ReadIndex. One round is in
//! flight at a time, and it serves all requests that arrived before it started.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{ClientId, TransactionId};
use waltz_protocol::net::ConnectionId;

/// A client's request that waits for a quorum round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RoundCall {
    pub(super) conn: ConnectionId,
    pub(super) call: u64,
    /// The record to fetch. `None` asks for the high-water mark.
    pub(super) record: Option<TransactionId>,
}

/// The quorum rounds, and the mounts and calls that wait for each.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Rounds {
    /// The newest round that was begun; rounds count from 1.
    begun: u64,
    in_flight: bool,
    /// The newest round that the mounts' owner waits for.
    wanted: u64,
    mounts: BTreeSet<(u64, ClientId)>,
    /// Sorted by round.
    calls: Vec<(u64, RoundCall)>,
}

impl Rounds {
    /// The first round that has not begun.
    fn next(&self) -> u64 {
        self.begun + 1
    }

    /// Makes a mount wait for the next round, and returns that round's number.
    pub(super) fn add_mount(&mut self, client: ClientId) -> u64 {
        self.mounts.insert((self.next(), client));
        self.next()
    }

    /// The mount that waited for this round has ended.
    pub(super) fn remove_mount(&mut self, round: u64, client: ClientId) {
        self.mounts.remove(&(round, client));
    }

    /// Requests the next round for the mounts' owner, and returns that round's number.
    pub(super) fn want(&mut self) -> u64 {
        self.wanted = self.next();
        self.wanted
    }

    /// Makes a call wait for the next round.
    pub(super) fn add_call(&mut self, call: RoundCall) {
        self.calls.push((self.next(), call));
    }

    /// How many calls wait.
    pub(super) fn calls(&self) -> usize {
        self.calls.len()
    }

    /// Forgets the calls of a closed connection.
    pub(super) fn remove_connection(&mut self, conn: ConnectionId) {
        self.calls.retain(|(_, call)| call.conn != conn);
    }

    /// Whether a round is in flight.
    pub(super) fn is_in_flight(&self) -> bool {
        self.in_flight
    }

    /// Begins a round if none is in flight and someone waits.
    pub(super) fn begin(&mut self) -> Option<u64> {
        let is_wanted =
            self.wanted > self.begun || !self.mounts.is_empty() || !self.calls.is_empty();
        if self.in_flight || !is_wanted {
            return None;
        }
        self.in_flight = true;
        self.begun += 1;
        Some(self.begun)
    }

    /// Completes a round, and returns the mounts and calls that waited for it. `None` if this round is not in flight.
    pub(super) fn succeeded(&mut self, round: u64) -> Option<(Vec<ClientId>, Vec<RoundCall>)> {
        if !self.in_flight || round != self.begun {
            return None;
        }
        self.in_flight = false;
        let later = self.mounts.split_off(&(self.next(), ClientId(0)));
        let mounts = std::mem::replace(&mut self.mounts, later);
        let served = self.calls.partition_point(|(waits_for, _)| *waits_for <= round);
        let calls = self.calls.drain(..served).map(|(_, call)| call).collect();
        Some((mounts.into_iter().map(|(_, client)| client).collect(), calls))
    }

    /// Returns all waiting calls.
    pub(super) fn into_calls(self) -> impl Iterator<Item = RoundCall> {
        self.calls.into_iter().map(|(_, call)| call)
    }
}

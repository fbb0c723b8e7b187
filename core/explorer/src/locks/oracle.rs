//! Test oracle of the lock simulation: compares the server's responses and the stored log with the expected results.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use waltz_io::journal::EntryHead;
use waltz_leader::locks::testing::Locks;
use waltz_leader::locks::{LockConflict, LockWindow};
use waltz_protocol::id::{ClientId, Mark, ReqId, SessionId, TransactionId};
use waltz_protocol::record::{Run, parse};
use waltz_replica::storage::testing::Rig;

use super::scan::{answer, newest_in_the_way};
use crate::explore::{Broken, ensure};

/// Whose record it is, and which of its client's.
pub(super) type Name = (ClientId, u64);

/// A log, as locks and names; the ids are places.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Log {
    names: Vec<Name>,
    locks: Vec<Locks>,
}

impl Log {
    fn push(&mut self, name: Name, locks: Locks) {
        self.names.push(name);
        self.locks.push(locks);
    }
}

/// All that is expected.
#[derive(Debug)]
pub(super) struct Oracle {
    window: LockWindow,
    session: Option<SessionId>,
    /// The appends that the session has received and not decided, in their order of arrival.
    undecided: Vec<(Name, Locks)>,
    /// What the session has to have numbered.
    numbered: Log,
    /// What is durable.
    stored: Log,
    records: Vec<Bytes>,
    /// How many of the journal's entries were read.
    entries: usize,
    /// What the session still has to refuse.
    refusals: BTreeMap<Name, LockConflict>,
    /// The number of reported conflicts: exact ones, and possible false positives.
    told: (u64, u64),
}

impl Oracle {
    pub(super) fn new(window: LockWindow) -> Self {
        Self {
            window,
            session: None,
            undecided: Vec::new(),
            numbered: Log::default(),
            stored: Log::default(),
            records: Vec::new(),
            entries: 0,
            refusals: BTreeMap::new(),
            told: (0, 0),
        }
    }

    /// The mark of what is durable, which is what is committed: there is one disk.
    pub(super) fn committed(&self) -> Mark {
        Mark::before(TransactionId(self.records.len() as u64))
    }

    /// The number of reported conflicts: exact ones, and possible false positives.
    #[cfg_attr(not(test), expect(dead_code, reason = "a test asks whether runs get this far"))]
    pub(super) fn refused_so_far(&self) -> (u64, u64) {
        self.told
    }

    /// Whether nothing is expected any more.
    pub(super) fn is_content(&self) -> bool {
        self.undecided.is_empty() && self.refusals.is_empty() && self.numbered == self.stored
    }

    /// The server is gone. What it numbered may still reach the disk; what it owes, it owes no more.
    pub(super) fn lost_server(&mut self) {
        self.refusals.clear();
    }

    /// A client mounts once more: what it was not told it need not be told any more.
    pub(super) fn mounts(&mut self, client: ClientId) {
        self.refusals.retain(|(refused, _), _| *refused != client);
        self.undecided.retain(|((sender, _), _)| *sender != client);
    }

    /// A session tells a client that it may append: from now on it is the one that numbers.
    pub(super) fn ready(&mut self, session: SessionId) {
        if self.session.replace(session) != Some(session) {
            self.numbered = self.stored.clone();
        }
    }

    /// A record reaches the session that numbers.
    pub(super) fn appended(&mut self, name: Name, locks: Locks) {
        self.undecided.push((name, locks));
    }

    /// After a step of the server, all appends that it does not hold count as decided. `held` is `None` if it has no
    /// session that serves.
    pub(super) fn stepped(&mut self, held: Option<Vec<ReqId>>) -> Result<(), Broken> {
        let undecided = std::mem::take(&mut self.undecided);
        let Some(held) = held else { return Ok(()) };
        let held: BTreeSet<Name> = held.iter().map(|id| (id.client, id.sequence)).collect();
        for (name, locks) in undecided {
            if held.contains(&name) {
                self.undecided.push((name, locks));
            } else {
                let is_next = self.undecided.iter().all(|((client, _), _)| *client != name.0);
                ensure(is_next, "an append is decided before an earlier one of its client")?;
                self.decided(name, locks);
            }
        }
        Ok(())
    }

    /// The answer must be that of a table which covers the whole window.
    fn decided(&mut self, name: Name, locks: Locks) {
        match answer(&self.numbered.locks, self.window, &locks) {
            Ok(()) => self.numbered.push(name, locks),
            Err(conflict) => {
                self.refusals.insert(name, conflict);
            }
        }
    }

    /// A record is refused.
    pub(super) fn refused(&mut self, name: Name, conflict: LockConflict) -> Result<(), Broken> {
        let is_committed = self.committed().includes(conflict.id);
        ensure(is_committed, "a conflict is told before its cause is committed")?;
        match conflict.exact {
            true => self.told.0 += 1,
            false => self.told.1 += 1,
        }
        match self.refusals.remove(&name) {
            Some(expected) if expected == conflict => Ok(()),
            expected => Err(format!("{name:?}: {conflict:?} where {expected:?} is expected")),
        }
    }

    /// Records are fed: committed ones, as they are stored.
    pub(super) fn fed(&self, first: TransactionId, count: u32, run: &Bytes) -> Result<(), Broken> {
        let ids = first.0 as usize..first.0 as usize + count as usize;
        let stored = self.records.get(ids).ok_or("fed what is not committed")?;
        let fed = parse(run).map(|record| record.map(|record| record.to_plain()));
        ensure(fed.eq(stored.iter().cloned().map(Ok)), "fed other records than the log's")
    }

    /// Reads what has become durable.
    pub(super) fn catch_up(&mut self, rig: &Rig) -> Result<(), Broken> {
        for written in &rig.journal[self.entries..rig.durable] {
            let EntryHead::Records { session, first, count, .. } = written.head else { continue };
            let body = written.intact().clone();
            let run = Run::verify(session, first, count, body);
            let run = run.map_err(|error| error.to_string())?;
            for record in run.records() {
                let id = record.id().0 as usize;
                let req_id = record.req_id();
                ensure(id == self.records.len(), "an id is left out, or given out twice")?;
                self.stored((req_id.client, req_id.sequence), Locks::of(&record))?;
                self.records.push(record.to_plain());
            }
        }
        self.entries = rig.durable;
        Ok(())
    }

    fn stored(&mut self, name: Name, locks: Locks) -> Result<(), Broken> {
        let id = self.records.len();
        if let Some((other, lock)) = newest_in_the_way(&self.stored.locks, &locks) {
            return Err(format!("{id} follows {other}, which changed its lock {lock} unseen"));
        }
        if self.numbered.names.get(id) != Some(&name) {
            return Err(format!("{id} is {name:?}, which was to be refused, or another id"));
        }
        self.stored.push(name, locks);
        Ok(())
    }
}

//! The model of one partition: a list of records with the server's checks, and the folds that a driver derives from it.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_entities::{Claim, Claims, Earlier, Outcome};
use waltz_protocol::id::{ClientId, Mark, TransactionId};
use waltz_protocol::locks::{LockId, PartitionLocalLock};
use waltz_protocol::time::Time;

use crate::bank::{Account, Change, Error, KEYS, Key, Request, Run};

#[derive(Debug, Clone)]
pub(crate) enum Content {
    /// The changes of the call with this number.
    Decision {
        call: usize,
        run: Run,
        fingerprint: Option<u64>,
    },
    /// An attached transaction, or one of another program.
    Change(Key, Change),
    Claim(Vec<Key>, Duration),
}

impl Content {
    pub(crate) fn changes(&self) -> Vec<(Key, Change)> {
        match self {
            Self::Decision { run, .. } => {
                run.changes.iter().map(|(key, amount)| (*key, Change::Add(*amount))).collect()
            }
            Self::Change(key, change) => vec![(*key, *change)],
            Self::Claim(..) => Vec::new(),
        }
    }
}

/// An atomic group.
#[derive(Debug, Clone, Default)]
pub(crate) struct Group {
    pub(crate) contents: Vec<Content>,
    /// Locks that must not have changed after their marks.
    pub(crate) checks: Vec<(LockId, Mark)>,
    pub(crate) bytes: usize,
    pub(crate) is_forbidden: bool,
}

#[derive(Debug)]
pub(crate) struct Log {
    /// The most bytes of a group.
    pub(crate) limit: usize,
    /// A check that reaches back over more records than this has a conflict.
    window: u64,
    /// When each record was committed.
    times: Vec<Time>,
    /// The accounts before each record, and after the last one.
    accounts: Vec<[Account; KEYS]>,
    /// The transactions that have changed each lock, and the claims after each of them.
    locks: BTreeMap<LockId, Vec<(TransactionId, Claims)>>,
    requests: BTreeMap<LockId, Vec<(Request, Earlier)>>,
}

impl Log {
    pub(crate) fn new(limit: usize, window: u64) -> Self {
        Self {
            limit,
            window,
            times: Vec::new(),
            accounts: vec![Default::default()],
            locks: BTreeMap::new(),
            requests: BTreeMap::new(),
        }
    }

    pub(crate) fn end(&self) -> Mark {
        Mark::before(TransactionId(self.times.len() as u64))
    }

    /// The log's end at an earlier time, if a feed is that far behind.
    pub(crate) fn end_before(&self, now: Time, delay: Duration) -> Mark {
        Mark::before(TransactionId(self.times.partition_point(|time| *time + delay <= now) as u64))
    }

    /// When the log reached a mark.
    pub(crate) fn time_of(&self, mark: Mark) -> Time {
        mark.id().map_or(Time::ZERO, |id| self.times[id.0 as usize])
    }

    pub(crate) fn accounts(&self, at: Mark) -> &[Account; KEYS] {
        &self.accounts[at.count() as usize]
    }

    /// Splits the history of a lock at a mark.
    fn history(&self, lock: LockId, at: Mark) -> [&[(TransactionId, Claims)]; 2] {
        let history = self.locks.get(&lock).map_or(&[][..], Vec::as_slice);
        history.split_at(history.partition_point(|(id, _)| at.includes(*id))).into()
    }

    pub(crate) fn claims(&self, key: Key, at: Mark) -> Claims {
        self.history(key.lock(), at)[0].last().map(|(_, claims)| claims.clone()).unwrap_or_default()
    }

    /// The first transaction after a mark that has changed a lock.
    pub(crate) fn next_change(&self, lock: LockId, after: Mark) -> Option<TransactionId> {
        self.history(lock, after)[1].first().map(|(id, _)| *id)
    }

    /// Whether a condition fails at a mark.
    pub(crate) fn breaks(&self, condition: Option<(Key, Mark)>, at: Mark) -> bool {
        let rival = condition.and_then(|(key, after)| self.next_change(key.lock(), after));
        rival.is_some_and(|id| at.includes(id))
    }

    pub(crate) fn find(&self, name: PartitionLocalLock) -> Option<&Earlier> {
        let mut candidates = self.requests.get(&name.id())?.iter();
        candidates.find(|(request, _)| request.lock().has_key_of(name)).map(|(_, earlier)| earlier)
    }

    /// Returns why the server would not commit a group.
    pub(crate) fn refusal(&self, group: &Group) -> Option<Outcome<Error>> {
        if group.bytes > self.limit {
            return Some(Outcome::TooLong { limit: self.limit, error: Error::TooLong });
        }
        if group.is_forbidden {
            return Some(Outcome::Refused(Error::Forbidden));
        }
        let forgotten =
            self.end().count().checked_sub(self.window).and_then(|it| it.checked_sub(1));
        group.checks.iter().find_map(|&(lock, at)| {
            let forgotten = forgotten.map(TransactionId).filter(|id| !at.includes(*id));
            let id = self.next_change(lock, at).or(forgotten)?;
            Some(Outcome::Conflict { id, lock })
        })
    }

    pub(crate) fn commit(&mut self, client: ClientId, content: &Content, now: Time) {
        let id = self.end().next();
        let mut accounts = *self.accounts(self.end());
        for (key, change) in content.changes() {
            accounts[key.0] = accounts[key.0].fold(change);
            self.change_lock(key.lock(), id, |claims| claims.on_transaction(client, true));
        }
        match content {
            Content::Decision { run: Run { request: Some(request), .. }, fingerprint, call } => {
                let lock = request.lock();
                assert_eq!(self.find(lock), None, "name {} is committed twice", request.0);
                let fingerprint = fingerprint.map(|it| it.to_string());
                let earlier = Earlier { id, fingerprint, answer: Some(call.to_string()) };
                self.requests.entry(lock.id()).or_default().push((*request, earlier));
                self.change_lock(lock.id(), id, |_| {});
            }
            Content::Claim(keys, lease) => {
                let claim = Claim { id, client, lease: *lease };
                for key in keys {
                    self.change_lock(key.lock(), id, |claims| claims.on_claim(claim));
                }
            }
            _ => {}
        }
        self.times.push(now);
        self.accounts.push(accounts);
    }

    fn change_lock(&mut self, lock: LockId, id: TransactionId, fold: impl FnOnce(&mut Claims)) {
        let history = self.locks.entry(lock).or_default();
        let (last, mut claims) = history.last().cloned().unzip();
        if last != Some(id) {
            fold(claims.get_or_insert_default());
            history.push((id, claims.unwrap_or_default()));
        }
    }
}

//! A simulated SQL server with faults, which checks its tables at each commit.
//!
//! It behaves like MySQL without autocommit: a transaction locks the partition that it writes to, a
//! deadlock rolls the whole transaction back, and the next statement silently opens a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use madsim::time::sleep;
use waltz_client::{CreationId, PartitionId, ReqId, Transaction, TransactionId};
use waltz_core::time::Random;
use waltz_marks::{Cell, Failure, FailureKind, Mode, Purpose, Rows};

const ROUND_TRIP: Duration = Duration::from_millis(1);

/// A partition's row in the marks table, and the application's rows.
#[derive(Debug, Clone, Default)]
struct Partition {
    next_id: Option<i64>,
    log: Option<CreationId>,
    rows: Vec<TransactionId>,
    /// The request that appended each row's transaction, which tells the forks of a log apart.
    requests: Vec<ReqId>,
    /// Whether the last row is followed by another member of its atomic group.
    group_continues: bool,
}

type Tables = BTreeMap<PartitionId, Partition>;

struct Session {
    instance: u32,
    mode: Mode,
    /// The partition that the transaction has locked, with its changes.
    locked: Option<(PartitionId, Partition)>,
    /// Whether the transaction has locked the marks of all partitions.
    is_exclusive: bool,
    has_savepoint: bool,
    row_locks: usize,
    /// What a read transaction sees.
    snapshot: Option<Tables>,
}

struct State {
    tables: Tables,
    /// The older copy that a failover goes back to.
    standby: Tables,
    failovers: u64,
    sessions: BTreeMap<u64, Session>,
    connections: u64,
    /// How many rows one database transaction can insert. The limit stays when the faults end.
    lock_capacity: usize,
    /// Whether a transaction deadlocks if another one has inserted rows in another partition. This stays, too.
    partitions_collide: bool,
    /// How often that has happened to the current batch of each instance and partition.
    collisions: BTreeMap<(u32, PartitionId), u32>,
    has_faults: bool,
    /// Whether the application of this run ever commits or rolls back behind the guard.
    tampers: bool,
    tampered: BTreeSet<PartitionId>,
    random: Random,
    violations: Vec<String>,
}

/// The server. Clones share it.
#[derive(Clone)]
pub(crate) struct Database(Arc<Mutex<State>>);

/// A connection. Dropping it rolls its transaction back.
pub(super) struct Connection {
    database: Database,
    number: u64,
}

fn error(code: i64, message: &str) -> Failure {
    Failure { code: Some(code), ..Failure::new(FailureKind::Database, message) }
}

fn lost() -> Failure {
    error(2013, "lost connection")
}

impl Database {
    pub(crate) fn new(mut random: Random) -> Self {
        Self(Arc::new(Mutex::new(State {
            tables: Tables::new(),
            standby: Tables::new(),
            failovers: 0,
            sessions: BTreeMap::new(),
            connections: 0,
            lock_capacity: usize::MAX,
            partitions_collide: false,
            collisions: BTreeMap::new(),
            has_faults: true,
            tampers: random.bits().is_multiple_of(2),
            tampered: BTreeSet::new(),
            random,
            violations: Vec::new(),
        })))
    }

    pub(super) async fn connect(&self, instance: u32, mode: Mode) -> Connection {
        sleep(ROUND_TRIP).await;
        let mut state = self.lock();
        state.connections += 1;
        let (number, snapshot) =
            (state.connections, (mode == Mode::Read).then(|| state.tables.clone()));
        let session = Session {
            instance,
            mode,
            locked: None,
            is_exclusive: false,
            has_savepoint: false,
            row_locks: 0,
            snapshot,
        };
        state.sessions.insert(number, session);
        Connection { database: self.clone(), number }
    }

    /// Ends the connections of an instance that is killed.
    pub(crate) fn disconnect(&self, instance: u32) {
        self.lock().sessions.retain(|_, session| session.instance != instance);
    }

    pub(super) fn limit_locks(&self, capacity: usize) {
        self.lock().lock_capacity = capacity;
    }

    pub(super) fn let_partitions_collide(&self) {
        self.lock().partitions_collide = true;
    }

    /// Notes that an instance begins to apply a batch.
    pub(super) fn begin_batch(&self, instance: u32, partition: PartitionId) {
        self.lock().collisions.remove(&(instance, partition));
    }

    /// Brings the standby up to date.
    pub(super) fn replicate(&self) {
        let mut state = self.lock();
        state.standby = state.tables.clone();
    }

    /// Loses all connections, and what was committed since the last replication.
    pub(super) fn fail_over(&self) {
        let mut state = self.lock();
        (state.tables, state.failovers) = (state.standby.clone(), state.failovers + 1);
        state.sessions.clear();
    }

    pub(crate) fn calm(&self) {
        self.lock().has_faults = false;
    }

    /// Returns `true` once in so many calls, while there are faults.
    pub(super) fn strikes(&self, one_in: u64) -> bool {
        self.lock().strikes(one_in)
    }

    pub(super) fn failovers(&self) -> u64 {
        self.lock().failovers
    }

    pub(super) fn has_applied(&self, partition: PartitionId, id: TransactionId) -> bool {
        self.lock().tables.get(&partition).is_some_and(|stored| stored.rows.contains(&id))
    }

    /// Whether the application has committed or rolled back behind the guard in this partition.
    pub(super) fn was_tampered_with(&self, partition: PartitionId) -> bool {
        self.lock().tampered.contains(&partition)
    }

    pub(crate) fn requests(&self, partition: PartitionId) -> Vec<ReqId> {
        self.lock().tables.get(&partition).map(|stored| stored.requests.clone()).unwrap_or_default()
    }

    pub(super) fn applied(&self) -> u64 {
        self.lock().tables.values().map(|stored| stored.rows.len() as u64).sum()
    }

    pub(super) fn report(&self, violation: String) {
        self.lock().report(violation);
    }

    pub(crate) fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn strikes(&mut self, one_in: u64) -> bool {
        self.has_faults && self.random.bits().is_multiple_of(one_in)
    }

    fn report(&mut self, violation: String) {
        // Later ones are consequences of the first.
        if self.violations.is_empty() {
            self.violations.push(format!("exactly once: {violation}"));
        }
    }

    fn session(&mut self, number: u64) -> Result<&mut Session, Failure> {
        self.sessions.get_mut(&number).ok_or_else(lost)
    }

    /// Like InnoDB, it rolls the transaction back if there is no room for the lock.
    fn take_row_lock(&mut self, number: u64) -> Result<(), Failure> {
        let capacity = self.lock_capacity;
        let session = self.session(number)?;
        session.row_locks += 1;
        if session.row_locks > capacity {
            self.end(number, false)?;
            return Err(error(1206, "the lock table is full"));
        }
        Ok(())
    }

    /// Rolls the transaction back if it collides with one of another partition. That may happen twice to a batch, and
    /// then it has to keep the other partitions out.
    fn collide(&mut self, number: u64, partition: PartitionId) -> Result<(), Failure> {
        let is_rival = |other: &Session| {
            other.row_locks > 0 && other.locked.as_ref().is_some_and(|it| it.0 != partition)
        };
        if !self.partitions_collide || !self.sessions.values().any(is_rival) {
            return Ok(());
        }
        let &mut Session { instance, has_savepoint: has_claim, .. } = self.session(number)?;
        let collisions = self.collisions.entry((instance, partition)).or_default();
        *collisions += u32::from(has_claim);
        if *collisions > 2 && self.violations.is_empty() {
            self.violations.push(format!("progress: other partitions keep aborting {partition}"));
        }
        self.end(number, false)?;
        Err(error(1213, "deadlock with another partition"))
    }

    /// Ends a session's transaction.
    fn end(&mut self, number: u64, commits: bool) -> Result<(), Failure> {
        let session = self.session(number)?;
        (session.is_exclusive, session.has_savepoint, session.row_locks) = (false, false, 0);
        let instance = session.instance;
        let Some((partition, changed)) = session.locked.take().filter(|_| commits) else {
            return Ok(());
        };
        match changed.next_id.unwrap_or(0) {
            ..0 if self.tampered.contains(&partition) => {}
            ..0 => self.report(format!("{partition} is stopped, and the application is correct")),
            next if changed.group_continues => {
                self.report(format!("{partition} has next_id {next}, inside a group"))
            }
            next if changed.rows.iter().map(|id| id.0).eq(0..next.cast_unsigned()) => {}
            next => {
                let rows: Vec<_> = changed.rows.iter().map(|id| id.0).collect();
                self.report(format!("{partition} has next_id {next} and the rows {rows:?}"));
            }
        }
        self.collisions.remove(&(instance, partition));
        self.tables.insert(partition, changed);
        Ok(())
    }
}

impl Connection {
    /// Executes the statements that open a transaction. Only one of them has an effect here: it locks all marks.
    pub(super) async fn begin(&self, statements: &[String]) -> Result<(), Failure> {
        if statements.iter().any(|sql| sql.ends_with("FOR UPDATE")) {
            self.await_locks(|_| true).await;
            self.database.lock().session(self.number)?.is_exclusive = true;
        }
        Ok(())
    }

    /// Executes a statement of the state machine.
    pub(super) async fn execute(&self, purpose: &Purpose) -> Result<Rows, Failure> {
        self.round_trip().await?;
        let changed = match *purpose {
            Purpose::Define(_) => false,
            Purpose::Read { partition } => {
                let Partition { next_id, log, .. } = self.read(partition)?;
                let log = log.map_or(Cell::Null, |log| Cell::Text(log.to_string()));
                let first = next_id.map(|next| vec![Cell::Number(next), log]).unwrap_or_default();
                return Ok(Rows { count: next_id.iter().count() as u64, first });
            }
            Purpose::Savepoint => {
                self.database.lock().session(self.number)?.has_savepoint = true;
                false
            }
            Purpose::CheckTransaction => {
                match std::mem::take(&mut self.database.lock().session(self.number)?.has_savepoint)
                {
                    true => false,
                    false => return Err(error(1305, "the savepoint does not exist")),
                }
            }
            Purpose::Insert { partition, mark } => {
                self.set_mark(partition, mark, |row| row.next_id.is_none()).await?
            }
            Purpose::Claim { partition, from, to, log } => {
                let matches = |row: &Partition| {
                    row.next_id.is_some_and(|next| from.is_none_or(|from| from == next))
                        && row.log.zip(log).is_none_or(|(stored, log)| stored == log)
                };
                self.set_mark(partition, to, matches).await?
            }
            Purpose::Finish { partition, from, to } => {
                self.set_mark(partition, to, |row| row.next_id == Some(from)).await?
            }
            Purpose::Stop { partition, claim } => {
                self.set_mark(partition, claim, |row| row.next_id >= Some(-1)).await?
            }
            Purpose::Follow { partition, log, former } => {
                let follow = |row: &mut Partition| {
                    let matches = row.next_id.is_some_and(|next| match former {
                        Some((former, shared)) => {
                            row.log == Some(former) && (0..=shared).contains(&next)
                        }
                        None => row.log.is_none(),
                    });
                    row.log = matches.then_some(log).or(row.log);
                    matches
                };
                self.change(partition, follow).await?
            }
        };
        Ok(Rows { count: changed.into(), first: Vec::new() })
    }

    /// Inserts a row of the application. Now and then that deadlocks, or exceeds the capacity for locks.
    pub(super) async fn insert(&self, transaction: &Transaction) -> Result<(), Failure> {
        self.round_trip().await?;
        if self.database.strikes(40) {
            self.database.lock().end(self.number, false)?;
            return Err(error(1213, "deadlock"));
        }
        self.database.lock().collide(self.number, transaction.partition())?;
        self.database.lock().take_row_lock(self.number)?;
        self.change(transaction.partition(), |stored| {
            stored.rows.push(transaction.id());
            stored.requests.push(transaction.req_id());
            stored.group_continues = transaction.group_continues();
        })
        .await
    }

    pub(super) fn count_rows(&self, partition: PartitionId) -> Result<usize, Failure> {
        Ok(self.read(partition)?.rows.len())
    }

    /// The connection may be lost before or after the commit takes effect.
    pub(super) async fn commit(&self) -> Result<(), Failure> {
        self.round_trip().await?;
        let mut state = self.database.lock();
        state.end(self.number, true)?;
        if state.strikes(10) { Err(lost()) } else { Ok(()) }
    }

    /// In some runs, now and then commits or rolls back as an application could on the raw
    /// connection. It never commits after a rollback, which nothing could make safe.
    pub(super) fn tamper(&self, partition: PartitionId) -> Result<(), Failure> {
        let mut state = self.database.lock();
        let has_claim = state.session(self.number)?.has_savepoint;
        if state.tampers && state.strikes(if has_claim { 60 } else { 2 }) {
            state.tampered.insert(partition);
            let commits = has_claim && !state.strikes(4);
            state.end(self.number, commits)?;
        }
        Ok(())
    }

    async fn round_trip(&self) -> Result<(), Failure> {
        sleep(ROUND_TRIP).await;
        let mut state = self.database.lock();
        if state.strikes(40) {
            state.sessions.remove(&self.number);
        }
        state.session(self.number).map(drop)
    }

    fn read(&self, partition: PartitionId) -> Result<Partition, Failure> {
        let state = self.database.lock();
        let session = state.sessions.get(&self.number).ok_or_else(lost)?;
        let own = session.locked.as_ref().filter(|(locked, _)| *locked == partition);
        let committed = session.snapshot.as_ref().unwrap_or(&state.tables).get(&partition);
        Ok(own.map(|(_, changed)| changed).or(committed).cloned().unwrap_or_default())
    }

    async fn set_mark(
        &self,
        partition: PartitionId,
        mark: i64,
        matches: impl FnOnce(&Partition) -> bool,
    ) -> Result<bool, Failure> {
        self.change(partition, |row| matches(row).then(|| row.next_id = Some(mark)).is_some()).await
    }

    /// Waits until no other session has locked a partition that is `needed`.
    async fn await_locks(&self, needed: impl Fn(PartitionId) -> bool) {
        let blocks = |(number, session): (&u64, &Session)| {
            let has_needed = session.locked.as_ref().is_some_and(|it| needed(it.0));
            *number != self.number && (session.is_exclusive || has_needed)
        };
        while self.database.lock().sessions.iter().any(blocks) {
            sleep(ROUND_TRIP).await;
        }
    }

    /// Waits for the partition's lock, and changes it.
    async fn change<T>(
        &self,
        partition: PartitionId,
        change: impl FnOnce(&mut Partition) -> T,
    ) -> Result<T, Failure> {
        self.await_locks(|locked| locked == partition).await;
        let mut state = self.database.lock();
        let committed = state.tables.get(&partition).cloned().unwrap_or_default();
        let session = state.session(self.number)?;
        let result = change(&mut session.locked.get_or_insert((partition, committed)).1);
        if session.mode == Mode::Autocommit {
            state.end(self.number, true)?;
        }
        Ok(result)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.database.lock().sessions.remove(&self.number);
    }
}

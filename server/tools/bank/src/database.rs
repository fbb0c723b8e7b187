//! The bank's database: a file of account statement lines that callbacks build from the log, and the resulting
//! balances.
//!
//! Each partition's high-water mark is the transaction of its last line. Transaction *t* is applied only at mark *t-1*.
//! One instance writes at a time, a whole batch at once, and sees from the mark whether another was faster. So any
//! number of instances that share a file apply each transaction exactly once.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use thiserror::Error;
use waltz_core::id::{Mark, PartitionId, TransactionId};

use crate::account::AccountId;
use crate::operation::{Operation, Posting};
use crate::shared_file::SharedFile;

/// Which data a database derives from the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Projection {
    /// Each account's balance.
    Balances,
    /// Balances, and one line for every change of one.
    Statements,
}

/// One line of an account's statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Statement {
    /// Whose.
    pub account: AccountId,
    /// The operation.
    pub number: u64,
    /// What changed.
    pub cents: i64,
    /// The balance after it.
    pub balance: i64,
}

/// An error of the bank's database.
#[derive(Debug, Error)]
pub enum DatabaseError {
    /// The file can't be read or written; trying again may help.
    #[error("the database's file: {0}")]
    File(#[from] io::Error),
    /// The transaction is not the next one.
    #[error("{partition} is at {mark}, so transaction {id} can't be applied next")]
    Gap {
        /// The partition.
        partition: PartitionId,
        /// The mark in the database.
        mark: Mark,
        /// The transaction.
        id: TransactionId,
    },
}

/// One instance's handle to a database. Clones share it.
#[derive(Debug, Clone)]
pub struct Database(Arc<Mutex<Instance>>);

impl Database {
    /// Opens a database file that other instances may share, or creates it.
    ///
    /// # Errors
    /// When the file can't be opened.
    pub fn open(
        path: &Path,
        projection: Projection,
        opening_cents: i64,
    ) -> Result<Self, DatabaseError> {
        let books = Books::new(projection, opening_cents);
        let instance = Instance { file: Some(SharedFile::open(path)?), books };
        Ok(Self(Arc::new(Mutex::new(instance))))
    }

    /// A database in memory. Instances share it as clones.
    pub fn in_memory(projection: Projection, opening_cents: i64) -> Self {
        let books = Books::new(projection, opening_cents);
        Self(Arc::new(Mutex::new(Instance { file: None, books })))
    }

    /// What was applied of a partition.
    ///
    /// # Errors
    /// When the file can't be read.
    pub fn mark(&self, partition: PartitionId) -> Result<Mark, DatabaseError> {
        Ok(self.instance().books()?.mark(partition))
    }

    /// An account's balance; an account that the log has not touched has what it opened with.
    ///
    /// # Errors
    /// When the file can't be read.
    pub fn balance(&self, account: AccountId) -> Result<i64, DatabaseError> {
        Ok(self.instance().books()?.balance(account))
    }

    /// Applies transactions of one partition, in order, those that no instance applied before.
    /// Returns how many this instance applied.
    ///
    /// # Errors
    /// When the file can't be read or written, or a transaction comes too early; nothing is applied then.
    pub fn apply(
        &self,
        partition: PartitionId,
        batch: &[(TransactionId, Operation)],
    ) -> Result<usize, DatabaseError> {
        let Some((last, _)) = batch.last() else { return Ok(0) };
        let mut instance = self.instance();
        // Often another instance was faster, and there is no need to wait for a turn.
        if instance.books()?.mark(partition).includes(*last) {
            return Ok(0);
        }
        let Instance { file, books } = &mut *instance;
        let Some(file) = file else {
            let (applied, lines) = books.lines_of(partition, batch)?;
            books.enter(&lines);
            return Ok(applied);
        };
        let (mut turn, new_chunks) = file.turn()?;
        new_chunks.iter().for_each(|chunk| books.enter(&Line::decode_all(chunk)));
        let (applied, lines) = books.lines_of(partition, batch)?;
        if applied > 0 {
            turn.append(&Line::encode_all(&lines))?;
            books.enter(&lines);
        }
        Ok(applied)
    }

    /// The balance of every account that the log touched.
    ///
    /// # Errors
    /// When the file can't be read.
    pub fn balances(&self) -> Result<BTreeMap<AccountId, i64>, DatabaseError> {
        Ok(self.instance().books()?.balances.clone())
    }

    /// All lines of all statements, by account, then in the order they were made.
    ///
    /// # Errors
    /// When the file can't be read.
    pub fn statements(&self) -> Result<Vec<Statement>, DatabaseError> {
        Ok(self.instance().books()?.statements.values().copied().collect())
    }

    /// A thread that panicked left no half-done transaction: lines are entered when nothing can fail any more.
    fn instance(&self) -> MutexGuard<'_, Instance> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A file, unless all is in memory, and what this instance has read of it.
#[derive(Debug)]
struct Instance {
    file: Option<SharedFile>,
    books: Books,
}

impl Instance {
    /// The books, with all that other instances wrote.
    fn books(&mut self) -> io::Result<&Books> {
        if let Some(file) = &mut self.file {
            file.read_new()?.iter().for_each(|chunk| self.books.enter(&Line::decode_all(chunk)));
        }
        Ok(&self.books)
    }
}

/// What follows from all lines.
#[derive(Debug)]
struct Books {
    projection: Projection,
    opening_cents: i64,
    marks: BTreeMap<PartitionId, Mark>,
    balances: BTreeMap<AccountId, i64>,
    statements: BTreeMap<(AccountId, TransactionId), Statement>,
}

impl Books {
    fn new(projection: Projection, opening_cents: i64) -> Self {
        let (marks, balances, statements) = Default::default();
        Self { projection, opening_cents, marks, balances, statements }
    }

    fn mark(&self, partition: PartitionId) -> Mark {
        self.marks.get(&partition).copied().unwrap_or_default()
    }

    fn balance(&self, account: AccountId) -> i64 {
        self.balances.get(&account).copied().unwrap_or(self.opening_cents)
    }

    /// How many transactions of a batch are new, and their lines.
    fn lines_of(
        &self,
        partition: PartitionId,
        batch: &[(TransactionId, Operation)],
    ) -> Result<(usize, Vec<Line>), DatabaseError> {
        let mut mark = self.mark(partition);
        let mut balances = BTreeMap::new();
        let mut applied = 0;
        let mut lines = Vec::new();
        for &(id, operation) in batch {
            if mark.includes(id) {
                continue;
            }
            if id != mark.next() {
                return Err(DatabaseError::Gap { partition, mark, id });
            }
            mark = id.mark();
            applied += 1;
            for Posting { account, cents } in operation.postings() {
                let balance = balances.entry(account).or_insert_with(|| self.balance(account));
                *balance += cents;
                let number = operation.number();
                let balance = *balance;
                let statement = Statement { account, number, cents, balance };
                lines.push(Line { partition, id, statement });
            }
        }
        Ok((applied, lines))
    }

    fn enter(&mut self, lines: &[Line]) {
        for &Line { partition, id, statement } in lines {
            self.marks.insert(partition, id.mark());
            self.balances.insert(statement.account, statement.balance);
            if self.projection == Projection::Statements {
                self.statements.insert((statement.account, id), statement);
            }
        }
    }
}

/// A line, and the transaction that it follows from.
#[derive(Debug, Clone, Copy)]
struct Line {
    partition: PartitionId,
    id: TransactionId,
    statement: Statement,
}

impl Line {
    /// Six little-endian 64-bit words each: partition, transaction, operation, account, change, balance.
    fn encode_all(lines: &[Self]) -> Vec<u8> {
        let words = lines.iter().flat_map(|&Self { partition, id, statement }| {
            let Statement { account, number, cents, balance } = statement;
            [partition.0.into(), id.0, number, account.0, cents as u64, balance as u64]
        });
        words.flat_map(u64::to_le_bytes).collect()
    }

    fn decode_all(bytes: &[u8]) -> Vec<Self> {
        let (words, _) = bytes.as_chunks::<8>();
        let (lines, _) = words.as_chunks::<6>();
        let lines = lines.iter().map(|line| {
            let [partition, id, number, account, cents, balance] = line.map(u64::from_le_bytes);
            let account = AccountId(account);
            let cents = cents as i64;
            let balance = balance as i64;
            let statement = Statement { account, number, cents, balance };
            Self { partition: PartitionId(partition as u32), id: TransactionId(id), statement }
        });
        lines.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: PartitionId = PartitionId(3);

    fn transfer(id: u64) -> (TransactionId, Operation) {
        let from = AccountId(id % 3);
        let to = AccountId(5);
        (TransactionId(id), Operation::Transfer { number: id, from, to, cents: 10 })
    }

    fn batch(ids: std::ops::Range<u64>) -> Vec<(TransactionId, Operation)> {
        ids.map(transfer).collect()
    }

    #[test]
    fn a_transaction_is_applied_once_however_often_it_comes() {
        let database = Database::in_memory(Projection::Balances, 100);
        assert_eq!(database.mark(P).unwrap(), Mark::NONE);
        assert_eq!(database.apply(P, &batch(0..2)).unwrap(), 2);
        assert_eq!(database.apply(P, &batch(0..3)).unwrap(), 1);
        assert_eq!(database.apply(P, &batch(1..3)).unwrap(), 0);
        assert_eq!(database.mark(P).unwrap(), Mark::at(TransactionId(2)));
        assert_eq!(database.balance(AccountId(5)).unwrap(), 130);
        assert_eq!(database.balance(AccountId(0)).unwrap(), 90);
        assert_eq!(database.balance(AccountId(99)).unwrap(), 100);
    }

    #[test]
    fn a_gap_is_refused_and_leaves_nothing_behind() {
        let database = Database::in_memory(Projection::Balances, 0);
        let mut broken = batch(0..2);
        broken.push(transfer(4));
        let error = database.apply(P, &broken).unwrap_err();
        assert!(matches!(error, DatabaseError::Gap { id: TransactionId(4), .. }), "{error}");
        assert_eq!(database.mark(P).unwrap(), Mark::NONE);
        assert!(database.balances().unwrap().is_empty());
    }

    #[test]
    fn instances_of_one_file_apply_everything_once_together() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bank.db");
        let applied: usize = std::thread::scope(|scope| {
            let instances: Vec<_> = (1..=3)
                .map(|step| {
                    let database = Database::open(&path, Projection::Balances, 0).unwrap();
                    scope.spawn(move || {
                        let all = batch(0..300);
                        all.chunks(step * 3)
                            .map(|part| database.apply(P, part).unwrap())
                            .sum::<usize>()
                    })
                })
                .collect();
            instances.into_iter().map(|instance| instance.join().unwrap()).sum::<usize>()
        });
        let database = Database::open(&path, Projection::Balances, 0).unwrap();
        assert_eq!(applied, 300);
        assert_eq!(database.balance(AccountId(5)).unwrap(), 3_000);
        assert_eq!(database.balances().unwrap().values().sum::<i64>(), 0);
    }

    #[test]
    fn statements_tell_each_change_and_the_balance_after_it() {
        let database = Database::in_memory(Projection::Statements, 100);
        database.apply(P, &batch(0..4)).unwrap();
        let lines = database.statements().unwrap();
        let of_zero: Vec<_> = lines
            .iter()
            .filter(|line| line.account == AccountId(0))
            .map(|line| (line.number, line.cents, line.balance))
            .collect();
        assert_eq!(of_zero, [(0, -10, 90), (3, -10, 80)]);
        assert_eq!(lines.len(), 8);
    }
}

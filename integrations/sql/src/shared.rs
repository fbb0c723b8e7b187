//! The state that the clones of `SqlCallbacks` share with their operations.

use tokio::sync::{Mutex, MutexGuard, OnceCell};
use waltz_marks::Marks;

use crate::database::SqlDatabase;
use crate::options::SqlOptions;
use crate::pools::Pools;

/// What all partitions use.
pub(crate) struct Shared<DB: SqlDatabase, A> {
    pub(crate) pools: Pools<DB>,
    pub(crate) application: A,
    pub(crate) options: SqlOptions,
    pub(crate) marks: Marks,
    /// Queues this process's writers in order, for a database in which they would otherwise poll for the write lock.
    pub(crate) writer: Option<Mutex<()>>,
    /// Set once no unsafe pooler was found.
    pub(crate) pooler_checked: OnceCell<()>,
}

impl<DB: SqlDatabase, A> Shared<DB, A> {
    /// Takes the writer lock, if the database needs one. Hold the guard while writing.
    pub(crate) async fn turn(&self) -> Option<MutexGuard<'_, ()>> {
        match &self.writer {
            Some(writer) => Some(writer.lock().await),
            None => None,
        }
    }
}

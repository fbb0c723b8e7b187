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
    /// Where writers would poll for their turn, those of this process take it in order instead.
    pub(crate) writer: Option<Mutex<()>>,
    /// Set once no unsafe pooler was found.
    pub(crate) pooler_checked: OnceCell<()>,
}

impl<DB: SqlDatabase, A> Shared<DB, A> {
    /// To be held while writing.
    pub(crate) async fn turn(&self) -> Option<MutexGuard<'_, ()>> {
        match &self.writer {
            Some(writer) => Some(writer.lock().await),
            None => None,
        }
    }
}

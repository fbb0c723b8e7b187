//! A smoke test client's applied state, stored in a file: the counters, and each partition's mark and checksum.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use waltz_client::{
    CallbackError, ClientCallbacks, Mark, PartitionId, Transaction, TransactionBuilder,
    TransactionId,
};

use crate::checked::{Counters, Prefix, Step};
use crate::trial::Contents;

/// Few enough that submissions conflict now and then.
pub(super) const COUNTERS: u32 = 100_000;
/// Where a partition's prefix and its counters are in the file.
const PREFIX_BYTES: u64 = 16;
const PARTITION_BYTES: u64 = PREFIX_BYTES + COUNTERS as u64 * 8;

/// The file is written at several places. After a kill, counters may be ahead of their mark. The log comes again
/// from there, and whatever is computed until then meets a conflict.
#[derive(Debug, Clone)]
pub(super) struct Book {
    file: Arc<File>,
    read: Arc<Mutex<BTreeMap<u32, Prefix>>>,
}

impl Book {
    /// That of a client, from all its lives.
    ///
    /// # Errors
    /// When the file can't be opened.
    pub(super) fn open(directory: &Path, client: u32) -> anyhow::Result<Self> {
        let path = directory.join(format!("client-{client}.read"));
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&path);
        let file = file.with_context(|| format!("could not open {}", path.display()))?;
        Ok(Self { file: Arc::new(file), read: Arc::default() })
    }

    /// Two words of the file; zeros, if there is nothing yet.
    fn words<const N: usize>(&self, offset: u64) -> io::Result<[u64; N]> {
        let mut bytes = [[0; 8]; N];
        self.file.read_at(bytes.as_flattened_mut(), offset)?;
        Ok(bytes.map(u64::from_le_bytes))
    }

    /// Both words lie within one page, so a kill leaves the former ones or the new ones.
    fn store(&self, partition: PartitionId, read: Prefix) -> io::Result<()> {
        let words = [read.transactions, read.contents.0].map(u64::to_le_bytes);
        self.file.write_all_at(words.as_flattened(), prefix(partition))?;
        self.known().insert(partition.0, read);
        Ok(())
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<u32, Prefix>> {
        self.read.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn apply(&self, batch: &[Transaction]) -> Result<(), CallbackError> {
        let Some(first) = batch.first() else { return Ok(()) };
        let partition = first.partition();
        let [transactions, contents] = self.words(prefix(partition))?;
        let mut read = Prefix { transactions, contents: Contents(contents) };
        for transaction in batch {
            let id = transaction.id();
            if id.0 != read.transactions {
                return Err(
                    format!("{id} does not follow {} transactions", read.transactions).into()
                );
            }
            let data = transaction.bytes().await?;
            read.contents.add(id, transaction.header(), &data);
            read.transactions += 1;
            if let Some(Step { counter, value, .. }) = Step::decode(&data) {
                self.file.write_all_at(&value.to_le_bytes(), place(partition, counter))?;
            }
        }
        Ok(self.store(partition, read)?)
    }
}

fn prefix(partition: PartitionId) -> u64 {
    u64::from(partition.0) * PARTITION_BYTES
}

fn place(partition: PartitionId, counter: u32) -> u64 {
    prefix(partition) + PREFIX_BYTES + u64::from(counter) * 8
}

impl Counters for Book {
    async fn value(
        &self,
        builder: &mut TransactionBuilder,
        counter: u32,
    ) -> Result<u64, CallbackError> {
        let partition = builder.partition();
        let [value] = self.words(place(partition, counter))?;
        Ok(value)
    }

    fn read(&self) -> BTreeMap<u32, Prefix> {
        self.known().clone()
    }
}

impl ClientCallbacks for Book {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        let [transactions, contents] = self.words(prefix(partition))?;
        self.known().insert(partition.0, Prefix { transactions, contents: Contents(contents) });
        Ok(Mark::before(TransactionId(transactions)))
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.apply(std::slice::from_ref(transaction)).await
    }

    async fn apply_batch(&self, batch: &[Transaction]) -> (usize, Result<(), CallbackError>) {
        match self.apply(batch).await {
            Ok(()) => (batch.len(), Ok(())),
            Err(error) => (0, Err(error)),
        }
    }
}

//! The rules by which an object counts as archived, for nodes and commands alike.
//!
//! A new object counts once the store returns it intact and lists it. An object that is there already counts if it is
//! intact and has the log's own transactions.

use std::time::Duration;

use bytes::Bytes;
use thiserror::Error;
use waltz_core::id::{ReqId, TransactionId};
use waltz_core::time::WallTime;
use waltz_runtime::Clock;

use crate::format::batch::{BatchName, Sections};
use crate::read::resolver::Resolver;
use crate::{Archive, ArchiveObject, LogName, ObjectSource, VerifiedObject};

/// How often a store is asked whether it lists a new object.
const LISTINGS: usize = 8;

/// Why a new object does not count as archived.
#[derive(Debug, Error)]
pub(super) enum Unlisted<E> {
    #[error("{0}")]
    Store(E),
    #[error("the store has accepted {0}/{1}, but does not list it")]
    Absent(LogName, ArchiveObject),
}

/// The archive has a transaction that is not the log's.
#[derive(Debug, Error)]
#[error(
    "it has another transaction {id} of {log} than this cluster, so a copy of this cluster writes \
     there, too: stop that one, or give this one another archive"
)]
pub(super) struct Foreign {
    log: LogName,
    id: TransactionId,
}

/// Checks that an object has the log's own request at `id`. Two logs that agree there agree on everything before it.
pub(super) fn check_own(
    log: LogName,
    object: &VerifiedObject,
    id: TransactionId,
    own: Option<ReqId>,
) -> Result<(), Foreign> {
    if object.attempt(id) == own { Ok(()) } else { Err(Foreign { log, id }) }
}

/// Stores an object that an [`ObjectWriter`](crate::ObjectWriter) has encoded, and reads it back.
pub(super) async fn store<S: ObjectSource>(
    store: &S,
    (log, object): (LogName, ArchiveObject),
    bytes: &Bytes,
) -> Result<(), S::Error> {
    store.put(log, object, bytes.clone()).await?;
    let found = store.get(log, object, None).await?;
    // Blocks were checked when they were packed. Another writer may have encoded the same transactions differently.
    if found == bytes {
        return Ok(());
    }
    VerifiedObject::check(log, object, &found).map_err(|source| store.damaged(log, object, source))
}

/// Waits until a listing covers a new object, because readers find objects only by listing them. The first listing
/// begins at `from`.
pub(super) async fn wait_until_listed<S: ObjectSource>(
    store: &S,
    (log, object): (LogName, ArchiveObject),
    mut from: TransactionId,
    (clock, pause): (&Clock, Duration),
) -> Result<(), Unlisted<S::Error>> {
    for _ in 0..LISTINGS {
        let listed = Resolver::of(log, store.list(log, from).await.map_err(Unlisted::Store)?);
        if listed.link(object.first).is_some_and(|link| link.last >= object.last) {
            return Ok(());
        }
        // Another writer may have merged the object into one that begins earlier.
        from = TransactionId::FIRST;
        clock.sleep(pause).await;
    }
    Err(Unlisted::Absent(log, object))
}

/// Stores a batch, reads it back, and waits until the store lists it.
pub(super) async fn store_batch(
    archive: &Archive,
    (level, since): (u8, WallTime),
    sections: &Sections,
    (clock, pause): (&Clock, Duration),
) -> anyhow::Result<BatchName> {
    let name = archive.put_batch((level, since), sections).await?;
    for _ in 0..LISTINGS {
        if archive.list_batches().await?.batches.iter().any(|batch| batch.name == name) {
            return Ok(name);
        }
        clock.sleep(pause).await;
    }
    anyhow::bail!("the store has accepted the batch {name}, but does not list it")
}

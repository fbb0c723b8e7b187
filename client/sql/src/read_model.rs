//! `ReadModel`, which keeps tables up to date with the changes of entities.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::SystemTime;

use thiserror::Error;
use waltz_client::untyped_entities::{ChangeRun, ReadModelStep, ResolvedChange, steps_of_resolved};
use waltz_client::{
    CallbackError, Entity, Events, NotYetKnown, PartitionId, Transaction, TransactionId,
    decode_change, partition_of,
};

use crate::apply::SqlApply;
use crate::connection::Connection;
use crate::database::SqlDatabase;

/// Applies the changes of one entity type to the tables of a [`ReadModel`].
///
/// The rules of [`SqlApply`] hold here too: an implementation must depend only on the change and the database, and may
/// be called again if the database transaction can't commit.
pub trait ApplyChange<DB: SqlDatabase>: Send + Sync + 'static {
    /// The entity type.
    type Entity: Entity<Change: Sync>;

    /// Applies one change of the entity with this key.
    ///
    /// # Errors
    /// An error rolls back the database transaction. The partition is stalled until the change applies, is
    /// [repaired](waltz_client::Entities::repair), or is [skipped](crate::SqlOptions::skip_transactions).
    fn apply(
        &self,
        key: &str,
        change: &<Self::Entity as Entity>::Change,
        connection: &mut Connection<'_, DB>,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;

    /// Applies consecutive changes, each with its key. Override it to save round trips; the effect must equal that of
    /// [`Self::apply`] for each change in order.
    ///
    /// # Errors
    /// As for [`Self::apply`].
    fn apply_batch(
        &self,
        changes: &[(String, <Self::Entity as Entity>::Change)],
        connection: &mut Connection<'_, DB>,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send {
        async move {
            for (key, change) in changes {
                self.apply(key, change, connection).await?;
            }
            Ok(())
        }
    }
}

/// The transaction that has committed a change. A repair's changes have the origin of those that they replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangeOrigin {
    /// The partition.
    pub partition: PartitionId,
    /// The transaction. It may hold the changes of several decisions.
    pub id: TransactionId,
    /// The commit time, which is the same in every rebuild. It is the Unix epoch if 0.1.0 (01b2313) wrote the transaction.
    pub time: SystemTime,
}

/// Like [`ApplyChange`], for tables that need the time or the transaction of a change.
pub trait ApplyWithOrigin<DB: SqlDatabase>: Send + Sync + 'static {
    /// The entity type.
    type Entity: Entity<Change: Sync>;

    /// See [`ApplyChange::apply`].
    ///
    /// # Errors
    /// As for [`ApplyChange::apply`].
    fn apply(
        &self,
        key: &str,
        change: &<Self::Entity as Entity>::Change,
        origin: ChangeOrigin,
        connection: &mut Connection<'_, DB>,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;

    /// See [`ApplyChange::apply_batch`].
    ///
    /// # Errors
    /// As for [`ApplyChange::apply`].
    fn apply_batch(
        &self,
        changes: &[(String, <Self::Entity as Entity>::Change, ChangeOrigin)],
        connection: &mut Connection<'_, DB>,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send {
        async move {
            for (key, change, origin) in changes {
                self.apply(key, change, *origin, connection).await?;
            }
            Ok(())
        }
    }
}

/// Removes a person's decrypted values from the tables of a [`ReadModel`].
pub trait ApplyErasure<DB: SqlDatabase>: Send + Sync + 'static {
    /// Blanks the person's values, and keeps their rows. An erasure is in every partition, so this is called once for each.
    ///
    /// # Errors
    /// An error rolls back the database transaction, and stalls the partition. An erasure can't be skipped.
    fn erase(
        &self,
        person: &str,
        connection: &mut Connection<'_, DB>,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;
}

/// The [`SqlApply`] of a database that is a read model of entities.
///
/// It gets each change exactly once and in the order of its partition, and a repair's changes in the place of those that
/// they replace. If it has already applied a change that is repaired later, it stops at the repair and has to be rebuilt.
///
/// A change that this version can't decode completely is left to a newer instance.
///
/// The client's decisions on entities don't wait for it, and the client connects while the database is down. The marks table
/// is created when it is needed.
/// [`Entities::wait_until_applied`](waltz_client::Entities::wait_until_applied) does.
pub struct ReadModel<DB: SqlDatabase> {
    types: Vec<Box<dyn AnyType<DB>>>,
    erasers: Vec<Box<dyn AnyEraser<DB>>>,
}

impl<DB: SqlDatabase> ReadModel<DB> {
    /// Creates a read model of one entity type.
    pub fn new(apply: impl ApplyChange<DB>) -> Self {
        Self { types: vec![Box::new(Plain(apply))], erasers: Vec::new() }
    }

    /// Like [`Self::new`], for a function that gets the origin of each change.
    pub fn with_origin(apply: impl ApplyWithOrigin<DB>) -> Self {
        Self { types: vec![Box::new(WithOrigin(apply))], erasers: Vec::new() }
    }

    /// Adds another entity type.
    #[must_use]
    pub fn and(mut self, apply: impl ApplyChange<DB>) -> Self {
        self.types.push(Box::new(Plain(apply)));
        self
    }

    /// Like [`Self::and`], for a function that gets the origin of each change.
    #[must_use]
    pub fn and_with_origin(mut self, apply: impl ApplyWithOrigin<DB>) -> Self {
        self.types.push(Box::new(WithOrigin(apply)));
        self
    }

    /// Adds a function that gets the erasures, in the order of the log. Without one, the client's vault refuses to decrypt.
    #[must_use]
    pub fn on_erasure(mut self, erase: impl ApplyErasure<DB>) -> Self {
        self.erasers.push(Box::new(erase));
        self
    }

    async fn apply_all(
        &self,
        transactions: &[Transaction],
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        let mut resolved = Vec::with_capacity(transactions.len());
        for transaction in transactions {
            resolved.push((
                transaction.partition(),
                transaction.event(),
                transaction.bytes().await?,
            ));
        }
        for step in steps_of_resolved(resolved)? {
            match step {
                ReadModelStep::Changes(mut run) => {
                    let suspect = run.suspect.take();
                    let applied =
                        self.types[run.kind].apply_run(run, transactions, connection).await;
                    applied.map_err(|source| match suspect {
                        Some(change) => RefusedChange { change, source }.into(),
                        None => source,
                    })?;
                }
                ReadModelStep::Erasure(person) => {
                    for eraser in &self.erasers {
                        eraser.erase_boxed(&person, connection).await?;
                    }
                }
            }
        }
        Ok(())
    }
}

impl<DB: SqlDatabase> SqlApply<DB> for ReadModel<DB> {
    fn events(&self) -> Events {
        Events::of_read_model(&self.read_model_kinds(), !self.erasers.is_empty())
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        self.apply_all(std::slice::from_ref(transaction), connection).await
    }

    async fn apply_together(
        &self,
        transactions: &[Transaction],
        connection: &mut Connection<'_, DB>,
    ) -> Result<bool, CallbackError> {
        self.apply_all(transactions, connection).await.map(|()| true)
    }

    fn read_model_kinds(&self) -> Vec<String> {
        self.types.iter().map(|one| one.kind().to_owned()).collect()
    }
}

impl<DB: SqlDatabase> fmt::Debug for ReadModel<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadModel").field("kinds", &self.read_model_kinds()).finish_non_exhaustive()
    }
}

type Applying<'a> = Pin<Box<dyn Future<Output = Result<(), CallbackError>> + Send + 'a>>;

/// The client finds the name of the change in this text, and offers to skip that change.
#[derive(Debug, Error)]
#[error("{change}: {source}")]
struct RefusedChange {
    change: String,
    source: CallbackError,
}

/// A function for changes, without the type of its entities.
trait AnyType<DB: SqlDatabase>: Send + Sync {
    fn kind(&self) -> &'static str;
    fn apply_run<'a>(
        &'a self,
        run: ChangeRun,
        transactions: &'a [Transaction],
        connection: &'a mut Connection<'_, DB>,
    ) -> Applying<'a>;
}

struct Plain<A>(A);

impl<DB: SqlDatabase, A: ApplyChange<DB>> AnyType<DB> for Plain<A> {
    fn kind(&self) -> &'static str {
        A::Entity::KIND
    }

    fn apply_run<'a>(
        &'a self,
        run: ChangeRun,
        _: &'a [Transaction],
        connection: &'a mut Connection<'_, DB>,
    ) -> Applying<'a> {
        Box::pin(async move {
            let changes = decode::<A::Entity, _>(run, |key, change, _| (key, change))?;
            if changes.is_empty() { Ok(()) } else { self.0.apply_batch(&changes, connection).await }
        })
    }
}

struct WithOrigin<A>(A);

impl<DB: SqlDatabase, A: ApplyWithOrigin<DB>> AnyType<DB> for WithOrigin<A> {
    fn kind(&self) -> &'static str {
        A::Entity::KIND
    }

    fn apply_run<'a>(
        &'a self,
        run: ChangeRun,
        transactions: &'a [Transaction],
        connection: &'a mut Connection<'_, DB>,
    ) -> Applying<'a> {
        Box::pin(async move {
            let changes = decode::<A::Entity, _>(run, |key, change, index| {
                let transaction = &transactions[index];
                let time = transaction.time().unwrap_or(SystemTime::UNIX_EPOCH);
                (
                    key,
                    change,
                    ChangeOrigin { partition: transaction.partition(), id: transaction.id(), time },
                )
            })?;
            if changes.is_empty() { Ok(()) } else { self.0.apply_batch(&changes, connection).await }
        })
    }
}

/// An [`ApplyErasure`] that can be boxed.
trait AnyEraser<DB: SqlDatabase>: Send + Sync {
    fn erase_boxed<'a>(
        &'a self,
        person: &'a str,
        connection: &'a mut Connection<'_, DB>,
    ) -> Applying<'a>;
}

impl<DB: SqlDatabase, A: ApplyErasure<DB>> AnyEraser<DB> for A {
    fn erase_boxed<'a>(
        &'a self,
        person: &'a str,
        connection: &'a mut Connection<'_, DB>,
    ) -> Applying<'a> {
        Box::pin(self.erase(person, connection))
    }
}

/// Decodes the changes that are in their entity's partition. `item` gets each with its key and the index of its transaction.
fn decode<E: Entity, T>(
    run: ChangeRun,
    item: impl Fn(String, E::Change, usize) -> T,
) -> Result<Vec<T>, CallbackError> {
    let ChangeRun { partition, partitions, changes, .. } = run;
    let is_at_home = |change: &ResolvedChange| {
        partitions.is_none_or(|count| partition_of(E::home(&change.key), count) == partition)
    };
    let decode_one =
        |change: ResolvedChange| match decode_change::<E>(&change.json, change.is_strict) {
            Ok(decoded) => Ok(item(change.key, decoded, change.transaction)),
            Err(error) => {
                let text = format!(
                    "a change of the {} entity {:?} can't be decoded: {error}",
                    E::KIND,
                    change.key
                );
                Err(if change.is_json() { NotYetKnown::new(text).into() } else { text.into() })
            }
        };
    changes.into_iter().filter(is_at_home).map(decode_one).collect()
}

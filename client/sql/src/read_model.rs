//! `ReadModel`, which keeps tables up to date with the changes of entities.

use std::fmt;
use std::future::Future;
use std::pin::Pin;

use waltz_client::untyped_entities::{ChangeRun, changes_of_resolved};
use waltz_client::{CallbackError, Entity, Events, Json, Serializer, Transaction, partition_of};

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
    /// An error rolls back the database transaction. The partition is stalled until the change applies or is
    /// [repaired](waltz_client::Entities::repair).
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

/// The [`SqlApply`] of a database that is a read model of entities.
///
/// It gets each change exactly once and in the order of its partition, and a repair's changes in the place of those that
/// they replace. If it has already applied a change that is repaired later, it stops at the repair and has to be rebuilt.
///
/// The client's decisions on entities don't wait for it.
/// [`Entities::wait_until_applied`](waltz_client::Entities::wait_until_applied) does.
pub struct ReadModel<DB: SqlDatabase> {
    types: Vec<Box<dyn AnyType<DB>>>,
}

impl<DB: SqlDatabase> ReadModel<DB> {
    /// Creates a read model of one entity type.
    pub fn new(apply: impl ApplyChange<DB>) -> Self {
        Self { types: Vec::new() }.and(apply)
    }

    /// Adds another entity type.
    #[must_use]
    pub fn and(mut self, apply: impl ApplyChange<DB>) -> Self {
        self.types.push(Box::new(apply));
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
        for run in changes_of_resolved(resolved)? {
            self.types[run.kind].apply_run(run, connection).await?;
        }
        Ok(())
    }
}

impl<DB: SqlDatabase> SqlApply<DB> for ReadModel<DB> {
    fn events(&self) -> Events {
        Events::of_read_model()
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
        f.debug_struct("ReadModel").field("kinds", &self.read_model_kinds()).finish()
    }
}

type Applying<'a> = Pin<Box<dyn Future<Output = Result<(), CallbackError>> + Send + 'a>>;

/// An [`ApplyChange`] without the type of its entities.
trait AnyType<DB: SqlDatabase>: Send + Sync {
    fn kind(&self) -> &'static str;
    fn apply_run<'a>(
        &'a self,
        run: ChangeRun,
        connection: &'a mut Connection<'_, DB>,
    ) -> Applying<'a>;
}

impl<DB: SqlDatabase, A: ApplyChange<DB>> AnyType<DB> for A {
    fn kind(&self) -> &'static str {
        A::Entity::KIND
    }

    fn apply_run<'a>(
        &'a self,
        run: ChangeRun,
        connection: &'a mut Connection<'_, DB>,
    ) -> Applying<'a> {
        Box::pin(async move {
            let changes = decode::<A::Entity>(run)?;
            if changes.is_empty() { Ok(()) } else { self.apply_batch(&changes, connection).await }
        })
    }
}

fn decode<E: Entity>(run: ChangeRun) -> Result<Vec<(String, E::Change)>, CallbackError> {
    let ChangeRun { partition, partitions, changes, .. } = run;
    let is_at_home =
        |key: &str| partitions.is_none_or(|count| partition_of(E::home(key), count) == partition);
    let mut decoded = Vec::with_capacity(changes.len());
    for (key, data) in changes.into_iter().filter(|(key, _)| is_at_home(key)) {
        let change = Serializer::<E::Change>::deserialize(&Json, &data).map_err(|error| {
            format!(
                "a change of the {} entity {key:?} can't be decoded: {error}. If a newer version wrote it, upgrade this \
                 one; otherwise the read model continues once `repair` has replaced it",
                E::KIND
            )
        })?;
        decoded.push((key, change));
    }
    Ok(decoded)
}

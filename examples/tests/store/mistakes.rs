//! Compiles the store's service and its ordinary test again, with `locks` and `tables` that have a planted mistake.

#[path = "ordinary.rs"]
#[allow(clippy::duplicate_mod, reason = "the same test has to find the mistakes")]
mod ordinary;
#[path = "../../src/store/service.rs"]
#[expect(unreachable_pub, reason = "the file is part of a library")]
mod service;

use std::cell::Cell;

use Mistake::*;
use waltz_examples::store::{self, event};

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    GeneratedId,
    Clock,
    OrdersOnAnotherPartition,
    ErasedRowOmitted,
    LockMissing,
    LockMisspelt,
    LockOfWrongKind,
    LockOnWrongKey,
    LockInAnotherPartition,
}

thread_local! {
    /// Each test's runtime has one thread.
    static PLANTED: Cell<Option<Mistake>> = const { Cell::new(None) };
}

mod locks {
    use waltz_client::{LockKind, PartitionId, PartitionLocalLock as Lock};

    use super::event::Request;
    use super::*;

    pub(super) fn partition(customer: u32, request: &Request) -> PartitionId {
        let correct = store::locks::partition(customer, request);
        match (PLANTED.get(), request) {
            (Some(OrdersOnAnotherPartition), Request::Order { .. })
            | (Some(LockInAnotherPartition), Request::Withdraw { .. }) => {
                PartitionId(correct.0 ^ 1)
            }
            _ => correct,
        }
    }

    pub(super) fn locks(customer: u32, request: &Request) -> Vec<(LockKind, Lock)> {
        let &Request::Order { cents } = request else {
            return store::locks::locks(customer, request);
        };
        vec![match PLANTED.get() {
            Some(LockMissing) => return Vec::new(),
            Some(LockMisspelt) => (LockKind::Write, Lock::new("walet", customer.into())),
            Some(LockOfWrongKind) => (LockKind::Read, Lock::new("wallet", customer.into())),
            Some(LockOnWrongKey) => (LockKind::Write, Lock::new("wallet", cents.cast_unsigned())),
            _ => return store::locks::locks(customer, request),
        }]
    }
}

mod tables {
    use waltz_client::CallbackError;
    use waltz_client::erasure::Vault;
    use waltz_sql::sqlx::{self, Sqlite};
    use waltz_sql::{Connection, SqlKeyStore};

    use super::event::Event;
    pub(super) use super::store::tables::{SCHEMA, erase};
    use super::*;

    pub(super) async fn apply(
        mut event: Event,
        vault: &Vault<SqlKeyStore<Sqlite>>,
        rows: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        match (PLANTED.get(), &mut event) {
            (Some(GeneratedId), &mut Event::Ordered { customer, placed_at, cents, .. }) => {
                let insert = sqlx::query(store::tables::INSERT_ORDER).bind(None::<i64>);
                rows.execute(insert.bind(customer).bind(placed_at).bind(cents)).await?;
                event = Event::Withdrawn { customer, cents };
            }
            (Some(Clock), Event::Ordered { placed_at, .. }) => *placed_at = service::now()?,
            (Some(ErasedRowOmitted), Event::Registered { name, .. })
                if vault.decrypt(name).await?.is_none() =>
            {
                return Ok(());
            }
            _ => {}
        }
        store::tables::apply(event, vault, rows).await
    }
}

macro_rules! is_named {
    ($($test:ident: $mistake:ident => $message:literal,)*) => {$(
        #[tokio::test]
        #[should_panic(expected = $message)]
        async fn $test() {
            PLANTED.set(Some($mistake));
            ordinary::customers_spend_their_wallets().await;
        }
    )*};
}

is_named! {
    generated_id: GeneratedId => "`apply` draws a generated id",
    clock: Clock => "reads the clock",
    orders_on_another_partition: OrdersOnAnotherPartition => "rows that another partition writes",
    erased_row_omitted: ErasedRowOmitted => "a person was erased",
    lock_missing: LockMissing => "NoLock",
    lock_misspelt: LockMisspelt => "walet:7 and wallet:7 is misspelt",
    lock_of_wrong_kind: LockOfWrongKind => "wallet:7 is of the wrong kind",
    lock_on_wrong_key: LockOnWrongKey => "wallet:40 and wallet:7 are on the wrong key",
    lock_in_another_partition: LockInAnotherPartition => "a lock only protects its own partition",
}

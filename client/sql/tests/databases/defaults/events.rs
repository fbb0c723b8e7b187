//! Tests that `apply` gets exactly the declared events, and that no deployment loses one.

use std::time::Duration;

use sqlx::Sqlite;
use waltz_client::erasure::Vault;
use waltz_client::workers::{Timer, message};
use waltz_client::{
    AppendRequest, CallbackError, RebuildOptions, Transaction, TransactionBuilder, Utf8,
};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks, SqlKeyStore};

use super::{Database, Log, Names, P, assert_fails, book};
use crate::support::TestDatabase;

crate::on_every_database!(
    an_old_instance_leaves_a_new_event_to_the_new_release,
    an_event_that_was_passed_needs_a_rebuild_or_a_confirmation,
    a_rollback_retires_the_new_event,
);

const OLD: Names = &["sale"];
const NEW: Names = &["sale", "refund"];

async fn an_old_instance_leaves_a_new_event_to_the_new_release<DB: TestDatabase>() {
    let log = Log::new().await;
    let database = Database::<DB>::new().await;
    let old = log.serve(&database, OLD).await;
    old.submit("sale", book(100)).await.unwrap();
    let new = log.serve(&database, NEW).await;
    for _ in 0..10 {
        new.client.append(P, AppendRequest::new(book(-1)).event("refund")).await.unwrap();
    }
    old.client.flush().await.unwrap();
    assert_eq!(database.balance().await, 90);

    // Only the old instance is left.
    new.close().await;
    log.append("refund", book(-40)).await;
    old.problem_with("refund").await;
    assert_eq!(database.next_id().await, 11);

    let _new = log.serve(&database, NEW).await;
    old.client.flush().await.unwrap();
    old.submit("sale", book(5)).await.unwrap();
    assert_eq!(database.balance().await, 55);
}

async fn an_event_that_was_passed_needs_a_rebuild_or_a_confirmation<DB: TestDatabase>() {
    let log = Log::new().await;
    let database = Database::<DB>::new().await;
    log.append("sale", book(100)).await;
    log.append("refund", book(-40)).await;
    log.serve(&database, OLD).await.close().await;

    let refused = log.connect(database.callbacks(NEW).await).await;
    refused.problem_with("refund:confirmed").await;
    refused.close().await;
    // The refused release has declared nothing, so the old one goes on.
    log.append("refund", book(-20)).await;
    log.serve(&database, OLD).await.close().await;

    log.serve(&database, &["sale", "refund:confirmed"]).await.close().await;
    log.append("refund", book(-1)).await;
    log.serve(&database, NEW).await.close().await;
    assert_eq!(database.balance().await, 99);

    let copy = Database::<DB>::new().await;
    let options = RebuildOptions::new("v2");
    let rebuild =
        log.cluster.rebuild(log.cluster.client_config(), copy.callbacks(NEW).await, options);
    let mut rebuild = rebuild.await.unwrap();
    while !rebuild.progress().await.unwrap().is_caught_up {}
    assert_eq!(copy.balance().await, 39);
}

async fn a_rollback_retires_the_new_event<DB: TestDatabase>() {
    let log = Log::new().await;
    let database = Database::<DB>::new().await;
    log.serve(&database, NEW).await.close().await;
    log.append("refund", book(-40)).await;
    log.append("sale", book(100)).await;
    let waiting = log.connect(database.callbacks(OLD).await).await;
    waiting.problem_with("refund").await;
    waiting.close().await;

    log.serve(&database, &["sale", "refund:retired"]).await.close().await;
    assert_eq!(database.balance().await, 100);
    // The database now lacks a refund, which the next attempt to deploy has to hear of.
    log.connect(database.callbacks(NEW).await).await.problem_with("refund:confirmed").await;
}

#[tokio::test]
async fn an_event_can_be_added_while_the_database_has_passed_only_others() {
    let log = Log::new().await;
    let database = Database::<Sqlite>::new().await;
    log.append("parking.paid", "not a statement").await;
    log.serve(&database, OLD).await.close().await;
    log.append("refund", book(-40)).await;
    log.serve(&database, NEW).await.close().await;
    assert_eq!(database.balance().await, -40);
}

#[tokio::test]
async fn apply_gets_neither_timers_nor_messages() {
    for events in [OLD, &["*"]] {
        let log = Log::new().await;
        let database = Database::<Sqlite>::new().await;
        let shop = log.serve(&database, events).await;
        let sale = AppendRequest::new(book(100))
            .event("sale")
            .followed_by(Timer::new("mailer", "ada").after(Duration::from_secs(3600), book(100)))
            .followed_by(message("mailer", P, "ada", book(100)));
        shop.client.append(P, sale).await.unwrap();
        shop.client.flush().await.unwrap();
        assert_eq!((database.balance().await, database.next_id().await), (100, 3));
    }
}

#[tokio::test]
async fn a_decision_may_append_only_declared_events() {
    let log = Log::new().await;
    let database = Database::<Sqlite>::new().await;
    let shop = log.serve(&database, &["sale", "viewed:ignored"]).await;
    assert_fails(shop.submit("slae", book(1)).await, &["slae"]);
    let without_event = shop.client.submit_fn(P, |mut builder: TransactionBuilder| async move {
        builder.data_bytes(book(2));
        Ok(builder.commit(()))
    });
    assert_fails(without_event.await, &["(none)"]);
    assert_eq!(log.length().await, 0);

    shop.submit("viewed", book(4)).await.unwrap();
    shop.submit("sale", book(8)).await.unwrap();
    assert_eq!((database.balance().await, log.length().await), (8, 2));
}

#[tokio::test]
async fn a_transaction_without_an_event_stalls_until_it_is_declared() {
    let remedies: [(Names, i64); 2] =
        [(&["sale", "(none)"], 101), (&["sale", "(none):ignored"], 1)];
    for (events, balance) in remedies {
        let log = Log::new().await;
        let database = Database::<Sqlite>::new().await;
        let shop = log.serve(&database, OLD).await;
        log.writer.append(P, AppendRequest::new(book(100))).await.unwrap();
        log.append("sale", book(1)).await;
        shop.problem_with("(none)").await;
        shop.close().await;
        assert_eq!(database.next_id().await, 0);

        log.serve(&database, events).await.close().await;
        assert_eq!(database.balance().await, balance);
    }
}

#[tokio::test]
async fn decrypting_needs_a_declaration_of_erasures_which_arrive_only_if_they_are_declared() {
    let declarations: [(Names, bool); 4] = [
        (OLD, false),
        (&["*"], false),
        (&["sale", "waltz-erased"], true),
        (&["sale", "waltz-erased:ignored"], true),
    ];
    for (events, may_decrypt) in declarations {
        let log = Log::new().await;
        let database = Database::<Sqlite>::new().await;
        let shop = log.serve(&database, events).await;
        let vault = shop.client.vault(SqlKeyStore::open(database.pool.clone()).await.unwrap());
        let secret = vault.encrypt("ada", "1 Main Street").await.unwrap();
        match may_decrypt {
            true => assert_eq!(vault.decrypt(&secret).await.unwrap().unwrap(), b"1 Main Street"),
            false => assert_fails(vault.decrypt(&secret).await, &["waltz-erased"]),
        }
        shop.submit("sale", book(100)).await.unwrap();
        vault.erase("ada").await.unwrap();
        shop.client.flush().await.unwrap();
        let balance = if events.contains(&"waltz-erased") { 0 } else { 100 };
        assert_eq!(database.balance().await, balance, "{events:?}");
    }
}

#[tokio::test]
async fn a_service_starts_only_once_it_has_declared_or_ignored_the_erasures_in_its_log() {
    let log = Log::new().await;
    let keys = Database::<Sqlite>::new().await;
    let vault = log.writer.vault(SqlKeyStore::open(keys.pool.clone()).await.unwrap());
    vault.encrypt("4711", "1 Main Street").await.unwrap();
    let database = Database::<Sqlite>::new().await;
    let running = log.serve(&database, OLD).await;
    log.append("sale", book(100)).await;
    vault.erase("4711").await.unwrap();
    running.submit("sale", book(1)).await.unwrap();
    running.close().await;

    let refused = log.connect(database.callbacks(OLD).await).await;
    refused.problem_with("waltz-erased:ignored").await;
    refused.close().await;
    // The database has not forgotten the erasure that it passed.
    let late = log.connect(database.callbacks(&["sale", "waltz-erased"]).await).await;
    late.problem_with("waltz-erased:confirmed").await;
    late.close().await;
    log.serve(&database, &["sale", "waltz-erased:ignored"]).await.close().await;
    assert_eq!(database.balance().await, 101);
}

#[tokio::test]
async fn apply_may_not_decrypt_through_the_vault_of_another_client() {
    struct Decrypting(Vault<SqlKeyStore<Sqlite>>);

    impl SqlApply<Sqlite> for Decrypting {
        fn events(&self) -> Events {
            Events::new(["moved"])
        }

        async fn apply(
            &self,
            transaction: &Transaction,
            _: &mut Connection<'_, Sqlite>,
        ) -> Result<(), CallbackError> {
            self.0.decrypt(&transaction.data(&Utf8).await?).await?;
            Ok(())
        }
    }

    let log = Log::new().await;
    let keys = Database::<Sqlite>::new().await;
    let vault = log.writer.vault(SqlKeyStore::open(keys.pool.clone()).await.unwrap());
    let secret = vault.encrypt("ada", "1 Main Street").await.unwrap();
    let database = Database::<Sqlite>::new().await;
    let callbacks = SqlCallbacks::new(database.pool.clone(), Decrypting(vault));
    Box::pin(callbacks.migrate()).await.unwrap();
    let client = log.cluster.connect(log.config.clone(), callbacks).await.unwrap();
    let moving = client.submit_fn(P, move |mut builder: TransactionBuilder| {
        builder.event("moved").data_bytes(secret.clone());
        async move { Ok(builder.commit(())) }
    });
    assert_fails(moving.await, &["waltz-erased"]);
}

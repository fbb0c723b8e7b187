//! Tests erasure with the keys in a database.

mod operations;

use futures_util::future::try_join_all;
use waltz_client::erasure::{KeyStore, VaultError};
use waltz_client::{Client, NoDatabase};
use waltz_sql::{KeyDatabase, SqlKeyStore};
use waltz_test_node::TestNode;

use crate::ledger::Books;
use crate::support::TestDatabase;

crate::on_every_database!(racing_callers_share_one_key_until_it_is_erased);

async fn racing_callers_share_one_key_until_it_is_erased<DB: TestDatabase + KeyDatabase>()
where
    for<'c> &'c sqlx::Pool<DB>: sqlx::Executor<'c, Database = DB>,
{
    let books = Books::<DB>::new().await;
    let node = TestNode::start(2);
    let client = Client::connect(node.config(), NoDatabase::newest()).await.unwrap();
    let vault = client.vault(SqlKeyStore::<DB>::open(books.pool.clone()).await.unwrap());
    let secrets =
        try_join_all(["a", "a", "a", "A"].map(|person| vault.encrypt(person, "x"))).await.unwrap();
    let read =
        async || try_join_all(secrets.iter().map(|secret| vault.decrypt(secret))).await.unwrap();
    assert_eq!(read().await, vec![Some(b"x".to_vec()); 4]);
    vault.erase("a").await.unwrap();
    assert_eq!(read().await, [None, None, None, Some(b"x".to_vec())]);
    assert!(matches!(vault.encrypt("a", "x").await, Err(VaultError::Erased(_))));

    // Each caller has half of its persons in common with the next one.
    let batches = [0, 600, 1200].map(|first| {
        Vec::from_iter((first..first + 1200).map(|person| (format!("p{person}"), "y")))
    });
    let encrypted = try_join_all(batches.iter().map(|it| vault.encrypt_many(it))).await.unwrap();
    let texts = Vec::from_iter(encrypted.into_iter().flatten().flatten());
    assert_eq!(vault.decrypt_many(&texts).await.unwrap(), vec![Some(b"y".to_vec()); 3600]);

    let store = SqlKeyStore::<DB>::open(books.pool.clone()).await.unwrap();
    let awkward = [(r#"a,"b\c}"#.to_owned(), "NULL".to_owned())];
    assert_eq!(store.insert_entries(&awkward).await.unwrap(), 1);
    let names = [awkward[0].0.clone(), "missing".to_owned()];
    assert_eq!(Vec::from_iter(store.get_entries(&names).await.unwrap()), awkward);
}

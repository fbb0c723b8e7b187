//! Tests erasure with the keys in a database.

use futures_util::future::try_join_all;
use waltz_client::erasure::{KeyStore, VaultError};
use waltz_client::{Client, NoDatabase};
use waltz_sql::SqlKeyStore;

use crate::ledger::Books;
use crate::node::TestNode;
use crate::support::TestDatabase;

crate::on_every_database!(racing_callers_share_one_key_until_it_is_erased);

async fn racing_callers_share_one_key_until_it_is_erased<DB: TestDatabase>()
where
    SqlKeyStore<DB>: KeyStore,
    for<'c> &'c sqlx::Pool<DB>: sqlx::Executor<'c, Database = DB>,
{
    let (books, node) = (Books::<DB>::new().await, TestNode::start(2));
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
}

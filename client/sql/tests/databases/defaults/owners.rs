//! Tests that a marks table serves one service.

use waltz_sql::SqlOptions;

use super::{Database, Instance, Log, Names, book};
use crate::support::TestDatabase;

crate::on_every_database!(a_service_with_other_tables_is_refused_and_a_release_is_not);

/// The `partition_id` of the row that has the first table.
const FIRST_ROW: i64 = 1_156_390_901;
/// The `partition_id` and `next_id` of the table `accounts`.
const ACCOUNTS_ROW: [i64; 2] = [1_777_571_350, 3_241_429_155_305_057_008];

async fn start<DB: TestDatabase>(
    log: &Log,
    database: &Database<DB>,
    tables: Names,
) -> Instance<DB> {
    log.connect(
        database.callbacks_with(&["sale"], SqlOptions::default().owned_tables(tables)).await,
    )
    .await
}

async fn a_service_with_other_tables_is_refused_and_a_release_is_not<DB: TestDatabase>() {
    let log = Log::new().await;
    let database = Database::<DB>::new().await;
    let serve = async |tables| {
        log.append("sale", book(1)).await;
        let instance = start(&log, &database, tables).await;
        instance.client.flush().await.unwrap();
        instance.close().await;
    };
    // The first release declares nothing, so its marks table has no owner, like that of 0.2.0.
    let releases: [Names; 5] =
        [&[], &["accounts"], &["Accounts", "fees"], &["accounts"], &["v2.fees"]];
    for tables in releases {
        serve(tables).await;
    }
    let [row, hash] = ACCOUNTS_ROW;
    let pinned = format!(
        "SELECT COUNT(*) FROM waltz_marks WHERE next_id = {hash} AND partition_id IN ({row}, {FIRST_ROW})"
    );
    assert_eq!(database.number(&pinned).await, 2);

    log.append("sale", book(1)).await;
    let other = start(&log, &database, &["orders"]).await;
    let remedy = format!("DELETE FROM waltz_marks WHERE partition_id = {FIRST_ROW}");
    other.problem_with(&remedy).await;
    other.close().await;
    assert_eq!(database.balance().await, 5);

    DB::execute(&database.pool, &remedy).await;
    serve(&["orders"]).await;
    assert_eq!(database.balance().await, 7);
}

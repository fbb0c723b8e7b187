//! Tests the marks table of a SQL service, with its rows for events, its id, its fingerprints and a skipped import.

use waltz_client::{
    AppendRequest, CallbackError, ClientCallbacks, PartitionId, Transaction, TransactionBuilder,
    Utf8,
};
use waltz_sql::sqlx::{self, Sqlite};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks, SqlOptions};

use super::application::{applied, connect, sqlite};
use super::import::{CUSTOMERS, import_customers};
use super::sample::{OLDEST, client_of, for_each_sample, until};

/// The orders have no event, and the imported rows have the event `registered`.
const EVENTS: &[&str] = &["(none)", "registered"];

/// The samples' service after its upgrade, with the events that it declares.
struct Shop(&'static [&'static str]);

impl SqlApply<Sqlite> for Shop {
    fn events(&self) -> Events {
        Events::new(self.0.iter().copied())
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        let data: String = transaction.data(&Utf8).await?;
        connection.execute(sqlx::query("INSERT INTO applied VALUES (?)").bind(data)).await?;
        Ok(())
    }
}

#[test]
fn a_service_applies_each_order_once_and_goes_on_skipping_its_import() {
    for_each_sample(OLDEST, async |sample| {
        let node = sample.start(&[]);
        let pool = sqlite(sample.path("shop.sqlite")).await;
        assert_eq!(applied(&pool).await.len(), 6, "the service is behind the log");
        // From 0.1.4 on, the marks table records the skip, and that record has to be enough.
        let options = match sample.release {
            [0, 1, 3] => SqlOptions::default().skip_import(CUSTOMERS),
            _ => SqlOptions::default(),
        };
        let callbacks = SqlCallbacks::with_options(pool.clone(), Shop(EVENTS), options);
        callbacks.migrate().await.unwrap();
        let service = connect(&node.address, "shop", callbacks).await;
        let last = ["order 10", "order 11"];
        for (partition, order) in (0..).zip(last) {
            let of_another_service = AppendRequest::new("parked").event("parking.paid");
            service.append(PartitionId(partition), of_another_service.forwarded()).await.unwrap();
            let decide = move |mut builder: TransactionBuilder| async move {
                builder.data_bytes(order);
                Ok(builder.commit(()))
            };
            service.submit_fn(PartitionId(partition), decide).await.unwrap();
        }
        until(async || {
            let rows = applied(&pool).await;
            last.iter().all(|order| rows.iter().any(|row| row == order))
        })
        .await;
        // The database's file has moved, so it does not continue a consumer that the release has registered.
        let stored = sample.json("consumers/shop");
        let is_new = |name: &str| {
            name.starts_with("database.") && stored.iter().all(|it| it["name"] != name)
        };
        until(async || {
            let consumers = service.consumers(None).await.unwrap();
            consumers.iter().filter(|one| is_new(&one.name)).count() == last.len()
        })
        .await;
        service.close().await;

        let mut rows = applied(&pool).await;
        let mut expected: Vec<_> = (0..12).map(|number| format!("order {number}")).collect();
        rows.sort();
        expected.sort();
        assert_eq!(rows, expected);
    });
}

/// The test above continues this database, which it could not if a fingerprint differed from the log.
#[test]
fn a_database_keeps_its_events_its_id_and_its_fingerprints() {
    for_each_sample([0, 2, 0], async |sample| {
        let pool = sqlite(sample.path("shop.sqlite")).await;
        let rows = async || {
            let query = "SELECT partition_id, next_id FROM waltz_marks ORDER BY partition_id";
            sqlx::query_as::<_, (i64, i64)>(query).fetch_all(&pool).await.unwrap()
        };
        let stored = rows().await;
        let same = SqlCallbacks::new(pool.clone(), Shop(EVENTS));
        same.migrate().await.unwrap();
        for partition in [0, 1].map(PartitionId) {
            same.feed_start(partition).await.unwrap();
            assert!(same.fingerprint(partition).await.unwrap().is_some());
        }
        assert!(same.identify_database().await.unwrap().is_some());
        assert_eq!(rows().await, stored, "an id or an event that is not found gets a new row");

        let later = SqlCallbacks::new(pool.clone(), Shop(&["(none)", "registered", "reviewed"]));
        let refusal = later.feed_start(PartitionId(0)).await.unwrap_err().to_string();
        assert!(refusal.contains("already passed"), "{refusal}");
    });
}

#[test]
fn an_import_appends_only_the_rows_that_the_log_lacks() {
    for_each_sample([0, 1, 3], async |sample| {
        let node = sample.start(&[]);
        let total = import_customers(&client_of(&node, "shop").await, 8).await;
        assert_eq!((total.read, total.appended, total.stored), (8, 2, 8));
    });
}

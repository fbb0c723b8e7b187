//! Compares the log with what the callers were told, and each database with the log.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use serde_json::Value;
use waltz_client::{Client, ClientConfig, EventKind, FeedOptions, Json, Marks, NoDatabase};
use waltz_sql::sqlx::{self, PgPool};

use super::Service;
use super::load::Responses;

/// The id, the event and the idempotency key of a transaction.
type JournalRow = (i64, String, String);

/// What a database contains if every transaction of the log was applied once.
#[derive(Default)]
pub(super) struct Expected {
    journal: Vec<JournalRow>,
    balances: BTreeMap<String, i64>,
}

/// Checks that the log has exactly the acknowledged operations, that no balance was ever negative,
/// and that every balance that was read is the log's balance at that transaction.
pub(super) async fn check_log<S: Service>(
    config: ClientConfig,
    responses: &Responses,
) -> anyhow::Result<Expected> {
    ensure!(responses.refused > 0, "the load has never exhausted a balance");
    let committed = responses.committed.iter();
    let mut acknowledged: BTreeMap<_, _> =
        committed.map(|it| ((it.0.event.to_owned(), it.0.key.clone()), it)).collect();
    let (mut expected, mut history) = (Expected::default(), BTreeMap::new());

    let client = Client::connect(config, NoDatabase::newest()).await?;
    let mut feed = client.feed_all(Marks::default(), FeedOptions::new().until_now());
    while let Some(transaction) = feed.next().await {
        let transaction = transaction?;
        let (id, event) = (transaction.id().0, transaction.event().context("no event")?.to_owned());
        if transaction.event_kind() != EventKind::Application {
            continue;
        }
        let data: Value = transaction.data(&Json).await?;
        let key = data[S::KEY_FIELD].as_str().context("no idempotency key")?.to_owned();
        let (operation, told) = acknowledged
            .remove(&(event.clone(), key.clone()))
            .with_context(|| format!("{event} {data} was refused, or is in the log twice"))?;
        ensure!((*told, &operation.data) == (id, &data), "{operation:?} is not {id}: {data}");
        for (path, change) in &operation.changes {
            let balance = expected.balances.entry(path.clone()).or_default();
            *balance += change;
            ensure!(*balance >= 0, "{event} {data} has overdrawn {path}");
            history.insert((path, id), *balance);
        }
        expected.journal.push((id.try_into()?, event, key));
    }
    ensure!(acknowledged.is_empty(), "acknowledged, but not in the log: {acknowledged:?}");
    for reading in &responses.readings {
        let logged = history.get(&(&reading.path, reading.transaction));
        ensure!(logged == Some(&reading.amount), "{reading:?} was {logged:?} in the log");
    }
    Ok(expected)
}

pub(super) async fn check_database<S: Service>(
    pool: &PgPool,
    expected: &Expected,
) -> anyhow::Result<()> {
    let mut applied: BTreeMap<_, _> = expected.journal.iter().map(|row| (row, 0)).collect();
    let journal: Vec<JournalRow> = sqlx::query_as(S::SELECT_JOURNAL).fetch_all(pool).await?;
    for row in &journal {
        *applied.get_mut(row).with_context(|| format!("{row:?} is not in the log"))? += 1;
    }
    applied.retain(|_, count| *count != 1);
    ensure!(applied.is_empty(), "these transactions were not applied once: {applied:?}");

    let balances: Vec<(String, i64)> = sqlx::query_as(S::SELECT_BALANCES).fetch_all(pool).await?;
    let (balances, logged) = (BTreeMap::from_iter(balances), &expected.balances);
    ensure!(balances == *logged, "the balances are {balances:?}, but {logged:?} in the log");
    Ok(())
}

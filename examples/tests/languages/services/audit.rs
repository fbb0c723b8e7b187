//! Compares the log with what the callers were told, and each database with the log.

use std::collections::BTreeMap;
use std::time::SystemTime;

use anyhow::{Context, ensure};
use serde_json::Value;
use waltz_client::{Client, EventKind, FeedOptions, Marks, Transaction};
use waltz_sql::sqlx::{self, PgPool};

use super::jobs::MAIL_DOMAIN;
use super::load::Responses;
use super::{Service, wait_for};

/// The id, the event and the idempotency key of a transaction.
type JournalRow = (i64, String, String);

pub(super) struct Entry {
    pub(super) transaction: Transaction,
    pub(super) event: String,
    pub(super) time: SystemTime,
    /// Data that is not JSON is a string here.
    pub(super) data: Value,
}

/// What a database contains if every transaction of the log was applied once.
#[derive(Default)]
pub(super) struct Expected {
    journal: Vec<JournalRow>,
    balances: BTreeMap<String, i64>,
    /// The id of the last entry of each partition.
    ends: BTreeMap<i64, i64>,
}

/// Returns the log without the workers' bookkeeping, and checks that no record has a readable address.
pub(super) async fn read_log(client: &Client) -> anyhow::Result<Vec<Entry>> {
    let mut log = Vec::new();
    let mut feed = client.feed_all(Marks::default(), FeedOptions::new().until_now());
    while let Some(transaction) = feed.next().await {
        let transaction = transaction?;
        let record = String::from_utf8_lossy(&transaction.record().await?).into_owned();
        ensure!(!record.contains(MAIL_DOMAIN), "the log has an address: {record:?}");
        if !transaction.is_bookkeeping() {
            let bytes = transaction.bytes().await?;
            log.push(Entry {
                event: transaction.event().context("no event")?.to_owned(),
                time: transaction.time().context("no time")?,
                data: serde_json::from_slice(&bytes)
                    .unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into()),
                transaction,
            });
        }
    }
    Ok(log)
}

/// Checks that the log has exactly the acknowledged operations besides the results of jobs, that no balance was ever
/// negative, and that every balance that was read is the log's balance at that transaction.
pub(super) fn check_log<S: Service>(
    log: &[Entry],
    responses: &Responses,
) -> anyhow::Result<Expected> {
    ensure!(responses.refused > 0, "the load has never exhausted a balance");
    let committed = responses.committed.iter();
    let mut acknowledged: BTreeMap<_, _> =
        committed.map(|it| ((it.0.event, it.0.key.as_str()), it)).collect();
    let mut expected = Expected::default();
    let mut history = BTreeMap::new();

    for Entry { transaction, event, data, .. } in log {
        let id = transaction.id().0;
        let event = event.as_str();
        expected.ends.insert(transaction.partition().0.into(), id.try_into()?);
        let is_recurring =
            S::JOBS.is_some_and(|jobs| [jobs.schedule, jobs.recurring_result].contains(&event));
        if transaction.event_kind() != EventKind::Application || is_recurring {
            continue;
        }
        let key = data[S::KEY_FIELD].as_str().context("no idempotency key")?;
        let changes = if let Some(jobs) = S::JOBS
            && let Some((_, sign)) = jobs.results.iter().find(|(result, _)| *result == event)
        {
            let amount = data[S::AMOUNT_FIELD].as_i64().context("no amount")?;
            vec![((jobs.balance_of)(data), sign * amount)]
        } else {
            let (operation, told) = acknowledged
                .remove(&(event, key))
                .with_context(|| format!("{event} {data} was refused, or is in the log twice"))?;
            let mut plain = data.clone();
            plain.as_object_mut().context("no object")?.remove("email");
            ensure!((*told, &operation.data) == (id, &plain), "{operation:?} is not {id}: {data}");
            operation.changes.clone()
        };
        for (path, change) in changes {
            let balance = expected.balances.entry(path.clone()).or_default();
            *balance += change;
            ensure!(*balance >= 0, "{event} {data} has overdrawn {path}");
            history.insert((path, id), *balance);
        }
        expected.journal.push((id.try_into()?, event.to_owned(), key.to_owned()));
    }
    ensure!(acknowledged.is_empty(), "acknowledged, but not in the log: {acknowledged:?}");
    for reading in &responses.readings {
        let logged = history.get(&(reading.path.clone(), reading.transaction));
        ensure!(logged == Some(&reading.amount), "{reading:?} was {logged:?} in the log");
    }
    Ok(expected)
}

pub(super) async fn check_database<S: Service>(
    pool: &PgPool,
    expected: &Expected,
) -> anyhow::Result<()> {
    wait_for("the database to catch up", || async {
        let marks = sqlx::query_as("SELECT partition_id, next_id FROM waltz_marks");
        let marks = BTreeMap::<i64, i64>::from_iter(marks.fetch_all(pool).await?);
        let mut ends = expected.ends.iter();
        Ok(ends.all(|(partition, end)| marks.get(partition) > Some(end)).then_some(()))
    })
    .await?;

    let mut applied: BTreeMap<_, _> = expected.journal.iter().map(|row| (row, 0)).collect();
    let journal: Vec<JournalRow> = sqlx::query_as(S::SELECT_JOURNAL).fetch_all(pool).await?;
    for row in &journal {
        *applied.get_mut(row).with_context(|| format!("{row:?} is not in the log"))? += 1;
    }
    applied.retain(|_, count| *count != 1);
    ensure!(applied.is_empty(), "these transactions were not applied once: {applied:?}");

    let balances: Vec<(String, i64)> = sqlx::query_as(S::SELECT_BALANCES).fetch_all(pool).await?;
    let balances = BTreeMap::from_iter(balances);
    let logged = &expected.balances;
    ensure!(balances == *logged, "the balances are {balances:?}, but {logged:?} in the log");
    Ok(())
}

//! Judges the timers, mails, recurring job and erasures of the shop and of the billing service.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, anyhow, bail, ensure};
use serde_json::Value;
use tokio::time::sleep;
use waltz_client::errors::AppendError;
use waltz_client::workers::{JobState, Timer, WorkerStatus};
use waltz_client::{Client, EventKind, PartitionId};
use waltz_sql::SqlKeyStore;
use waltz_sql::sqlx::{self, PgPool};

use super::audit::Entry;
use super::provider::Provider;
use super::{TIMEOUT, wait_for};

/// The delay of the services' timers.
pub(super) const DELAY: Duration = Duration::from_secs(2);
/// The interval of their schedules. It has to divide a minute, for the sake of cron.
pub(super) const PERIOD: Duration = Duration::from_secs(3);
pub(super) const MAIL_DOMAIN: &str = "@example.com";
/// A failed job is listed for its whole backoff, so checks at this interval see it.
const HALF_A_BACKOFF: Duration = Duration::from_millis(500);

/// The deadline of each run of a schedule, by the data of its event.
pub(super) type Deadlines<'a> = BTreeMap<&'a str, SystemTime>;

/// What a service's workers do.
pub(super) struct Jobs {
    /// The results that change a balance or the journal, each with the sign of its amount.
    pub(super) results: &'static [(&'static str, i64)],
    /// The path of the balance that the data of such a result belongs to.
    pub(super) balance_of: fn(&Value) -> String,
    pub(super) timer_result: &'static str,
    pub(super) mail_result: &'static str,
    /// The events that one idempotency key may have in the end, in their order. A run has to cover each of these.
    pub(super) courses: &'static [&'static str],
    /// Further courses, which a run may miss.
    pub(super) rare_courses: &'static [&'static str],
    /// The name of the schedule's worker and event.
    pub(super) schedule: &'static str,
    /// The event that ends each run of the recurring job. It has the data of the schedule's event.
    pub(super) recurring_result: &'static str,
    /// The recipient of the mail that each run of the recurring job sends, if it sends one.
    pub(super) recurring_mail: Option<&'static str>,
    /// Checks what else the runs have appended.
    pub(super) check_runs: fn(&[Entry], &Deadlines<'_>) -> anyhow::Result<()>,
    /// The JSON field with the id of the person whose address is in the field `email`.
    pub(super) person_field: &'static str,
    /// `DELETE` of this path and a person's id erases that person.
    pub(super) erasure_path: &'static str,
    pub(super) select_addresses: &'static str,
}

pub(super) fn address_of(person: &str) -> String {
    format!("{person}{MAIL_DOMAIN}")
}

/// Waits until the jobs that earlier faults have made fail are done.
pub(super) async fn wait_for_retries(client: &Client) -> anyhow::Result<()> {
    wait_for("the retries of failed jobs", || async {
        Ok(statuses(client).await?.values().all(|status| status.retrying == 0).then_some(()))
    })
    .await
}

/// Runs `action`, and fails if an attempt of any job fails meanwhile.
pub(super) async fn without_failed_jobs(
    client: &Client,
    action: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let watch = async {
        loop {
            sleep(HALF_A_BACKOFF).await;
            ensure_no_failed_job(client).await?;
        }
    };
    tokio::select! {
        done = action => done,
        failed = watch => failed,
    }?;
    ensure_no_failed_job(client).await
}

async fn ensure_no_failed_job(client: &Client) -> anyhow::Result<()> {
    for (worker, status) in statuses(client).await? {
        if status.retrying > 0 {
            let jobs = client.worker_jobs(&worker, Some(JobState::Retrying), 10).await?;
            bail!("jobs of {worker} have failed: {jobs:?}");
        }
    }
    Ok(())
}

/// Fails if a job is parked.
async fn statuses(client: &Client) -> anyhow::Result<BTreeMap<String, WorkerStatus>> {
    let mut statuses = BTreeMap::new();
    for worker in client.workers().await? {
        let status = client.worker_status(&worker).await?;
        ensure!(status.parked == 0, "{worker} has parked jobs: {:?}", status.parked_jobs);
        statuses.insert(worker, status);
    }
    Ok(statuses)
}

impl Jobs {
    /// Ends the schedule, and waits until no timer or job is left and all instances run all workers.
    pub(super) async fn finish(&self, client: &Client, instances: usize) -> anyhow::Result<()> {
        wait_for("the schedule to end", || async {
            match client.append(PartitionId(0), Timer::new(self.schedule, "next").cancel()).await {
                Ok(_) => Ok(Some(())),
                Err(AppendError::Conflict { .. }) => Ok(None),
                Err(error) => Err(error.into()),
            }
        })
        .await?;
        let is_idle = |it: &WorkerStatus| it.backlog + it.timers == 0 && it.processes >= instances;
        wait_for("the last timers and jobs", || async {
            Ok(statuses(client).await?.values().all(is_idle).then_some(()))
        })
        .await?;
        // The workers were read in turn, so one of them may have got a job since.
        Ok(client.wait_for_jobs(TIMEOUT).await?)
    }

    /// Checks that each timer has either fired in time or was cancelled, and that each job has one result. Returns how
    /// often each course has occurred.
    pub(super) fn check_courses(
        &self,
        log: &[Entry],
        key_field: &str,
    ) -> anyhow::Result<BTreeMap<String, usize>> {
        let mut by_key = BTreeMap::<_, Vec<_>>::new();
        for entry in log.iter().filter(|it| it.transaction.event_kind() == EventKind::Application) {
            if let Some(key) = entry.data[key_field].as_str() {
                by_key.entry(key).or_default().push(entry);
            }
        }
        let mut counts = BTreeMap::new();
        for (key, entries) in by_key {
            let course = Vec::from_iter(entries.iter().map(|it| it.event.as_str())).join(" ");
            let mut allowed = self.courses.iter().chain(self.rare_courses);
            ensure!(allowed.any(|it| *it == course), "{key} has the events {course:?}");
            if let Some(fired) = entries.iter().find(|it| it.event == self.timer_result) {
                ensure!(fired.time >= entries[0].time + DELAY, "the timer of {key} was early");
            }
            *counts.entry(course).or_default() += 1;
        }
        for course in self.courses {
            ensure!(counts.contains_key(*course), "{course:?} is not among {counts:?}");
        }
        Ok(counts)
    }

    /// Checks that the schedule has skipped no deadline, and that each has one result. Returns the number of runs.
    pub(super) fn check_schedule(&self, log: &[Entry]) -> anyhow::Result<usize> {
        let mut timers = Vec::new();
        for Entry { transaction, event, .. } in log {
            if event == "waltz-timer" && transaction.label("worker") == Some(self.schedule) {
                let micros = transaction.label("at").context("a timer has no deadline")?.parse()?;
                timers.push(UNIX_EPOCH + Duration::from_micros(micros));
            }
        }
        // After the cancellation, a process pauses the schedule with a timer in the year 9999.
        timers.pop_if(|last| *last == UNIX_EPOCH + Duration::from_secs(253_370_764_800));
        ensure!(timers.windows(2).all(|it| it[0] + PERIOD == it[1]), "deadlines: {timers:?}");
        let data_of = |event: &str| -> Vec<&str> {
            log.iter().filter(|it| it.event == event).filter_map(|it| it.data.as_str()).collect()
        };
        let runs = data_of(self.schedule);
        let mut results = data_of(self.recurring_result);
        // The last timer was cancelled.
        ensure!(!runs.is_empty() && runs.len() + 1 == timers.len(), "{runs:?} for {timers:?}");
        results.sort_unstable();
        ensure!(results == runs, "the runs {runs:?} have the results {results:?}");
        (self.check_runs)(log, &runs.iter().copied().zip(timers).collect())?;
        Ok(runs.len())
    }

    /// Checks that each mail has one idempotency key, and that a draining instance has finished the jobs that it had.
    pub(super) fn check_mails(
        &self,
        log: &[Entry],
        provider: &Provider,
        erased: &BTreeSet<String>,
        runs: usize,
    ) -> anyhow::Result<()> {
        let mut mails = BTreeMap::<_, usize>::new();
        for mail in provider.effects().values() {
            *mails.entry(mail["to"].as_str().context("no recipient")?.to_owned()).or_default() += 1;
        }
        for entry in log.iter().filter(|it| it.event == self.mail_result) {
            let person = entry.data[self.person_field].as_str().context("no person")?;
            let count = mails.remove(&address_of(person)).unwrap_or(0);
            ensure!(count == 1 || count == 0 && erased.contains(person), "{person}: {count} mails");
        }
        let expected = BTreeMap::from_iter(self.recurring_mail.map(|to| (to.to_owned(), runs)));
        ensure!(mails == expected, "the other mails are {mails:?}, and not {expected:?}");

        let mut drained = BTreeSet::new();
        for call in provider.calls() {
            ensure!(!drained.contains(&call.key), "a draining instance has given up {call:?}");
            if call.was_delayed {
                drained.insert(call.key);
            }
        }
        Ok(())
    }

    /// Checks that the vault and the database give the addresses of exactly those persons who were not erased.
    pub(super) async fn check_erasures(
        &self,
        log: &[Entry],
        erased: &BTreeSet<String>,
        client: &Client,
        keys: &PgPool,
        database: &PgPool,
    ) -> anyhow::Result<()> {
        ensure!(!erased.is_empty(), "the load has erased nobody");
        let keys = SqlKeyStore::open(keys.clone()).await.map_err(|error| anyhow!("{error}"))?;
        let vault = client.vault(keys);
        let mut remaining = BTreeSet::new();
        for Entry { data, .. } in log {
            if let Some(encrypted) = data["email"].as_str() {
                let person = data[self.person_field].as_str().context("no person")?;
                let address = vault.decrypt(encrypted).await?.map(String::from_utf8).transpose()?;
                let expected = (!erased.contains(person)).then(|| address_of(person));
                ensure!(address == expected, "the address of {person} is {address:?}");
                remaining.extend(address);
            }
        }
        let stored: Vec<String> =
            sqlx::query_scalar(self.select_addresses).fetch_all(database).await?;
        let stored = BTreeSet::from_iter(stored);
        let wrong = Vec::from_iter(stored.symmetric_difference(&remaining));
        ensure!(wrong.is_empty(), "the database and the vault disagree about {wrong:?}");
        Ok(())
    }
}

//! The instances of one database, as their operator deploys and checks them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{bail, ensure};
use futures_util::future::join_all;
use madsim::time::{Instant, sleep, timeout};
use tokio::sync::{mpsc, oneshot};
use waltz_client::workers::Timer;
use waltz_client::{AppendRequest, Client, Mark, NoDatabase, PartitionId};
use waltz_core::time::Random;
use waltz_marks::Options;
use waltz_runtime_sim::{Crash, SimHost};

use super::instance::{self, Entry, MAIL, REFUND, Release, Request, SALE, Status, VIEW, serial_in};
use super::{INSTANCES, PARTITIONS, SECOND};
use crate::checks::longest_logs;
use crate::databases::service::Application;
use crate::databases::{Database, PAUSE, Service};
use crate::history::JournalHistory;
use crate::workloads::{Stage, service_host};

/// One of Waltz's own records, which no `apply` gets. It holds back retention until a worker has handled it.
pub(super) const TIMER: &str = "waltz-timer";

/// How long instances may take to catch up, or to report a passed event.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(45);

/// The log, as another service appends to it and as the disks have it.
#[derive(Clone)]
pub(super) struct Log {
    pub(super) client: Client,
    pub(super) history: JournalHistory,
    serials: Arc<AtomicU64>,
}

impl Log {
    pub(super) async fn connect(
        host: &SimHost,
        stage: &Stage,
        history: JournalHistory,
    ) -> anyhow::Result<Self> {
        let config = stage.client_config();
        let client = Client::connect_on(host.runtime(), config, NoDatabase::newest()).await?;
        Ok(Self { client, history, serials: Arc::default() })
    }

    fn entry(&self, partition: PartitionId, event: &'static str) -> Entry {
        Entry { partition, event, serial: self.serials.fetch_add(1, Ordering::Relaxed) }
    }

    /// Returns the transaction's serial number.
    async fn append(&self, partition: PartitionId, event: &'static str) -> anyhow::Result<u64> {
        let serial = self.entry(partition, event).serial;
        self.client.append(partition, AppendRequest::new(serial.to_string()).event(event)).await?;
        Ok(serial)
    }

    pub(super) async fn append_everywhere(&self, event: &'static str) -> anyhow::Result<()> {
        for partition in PARTITIONS {
            self.append(partition, event).await?;
        }
        Ok(())
    }
}

struct Instance {
    release: Release,
    requests: mpsc::UnboundedSender<Request>,
    /// Whether it may still notice that its database was replaced. It then skips some hooks.
    may_skip_hooks: bool,
}

impl Instance {
    async fn status(&self) -> Status {
        let (reply, status) = oneshot::channel();
        drop(self.requests.send(Request::Report(reply)));
        timeout(SECOND, status).await.ok().and_then(Result::ok).unwrap_or(Status::Behind(None))
    }
}

/// How the database's rows compare with the log.
pub(super) struct Rows {
    is_current: bool,
    /// The serial numbers of the refunds that the mark has passed, and that the operator has not given up.
    missing: BTreeSet<u64>,
}

pub(super) struct Fleet {
    pub(super) stage: Stage,
    pub(super) log: Log,
    pub(super) database: Database,
    pub(super) random: Random,
    /// Whether the operator has done something after which the database may rightly pass refunds.
    pub(super) may_pass_refunds: bool,
    /// The refunds whose loss the operator has confirmed.
    given_up: BTreeSet<u64>,
    instances: BTreeMap<u32, Instance>,
}

impl Fleet {
    pub(super) fn new(stage: Stage, log: Log, database: Database, random: Random) -> Self {
        let (given_up, instances) = Default::default();
        Self { stage, log, database, random, may_pass_refunds: false, given_up, instances }
    }

    pub(super) fn below(&mut self, bound: u32) -> u32 {
        (self.random.bits() % u64::from(bound)) as u32
    }

    /// Starts an instance, and kills the one that ran on its host.
    pub(super) fn deploy(&mut self, number: u32, release: Release) {
        self.stop(number);
        let application = Application::Shop(release, (self.below(3) > 0).into());
        let config = self.stage.client_config();
        let seed = self.random.bits();
        let options =
            Options { seed, planted: config.planted, ..Options::new(self.database.dialect()) };
        let service = Service::running(application, self.database.clone(), number, options);
        let (requests, received) = mpsc::unbounded_channel();
        drop(self.stage.world.start(&service_host(number), move |host| async move {
            let client = Client::connect_on(host.runtime(), config, service).await;
            instance::serve(client.expect("nobody gives up"), received).await;
        }));
        self.instances.insert(number, Instance { release, requests, may_skip_hooks: false });
    }

    pub(super) fn deploy_all(&mut self, release: Release) {
        (0..INSTANCES).for_each(|number| self.deploy(number, release));
    }

    /// Returns the release that the instance had.
    pub(super) fn stop(&mut self, number: u32) -> Option<Release> {
        self.stage.world.crash(&service_host(number), Crash::Process);
        self.database.disconnect(number);
        self.instances.remove(&number).map(|instance| instance.release)
    }

    pub(super) fn restart(&mut self, number: u32) {
        if let Some(release) = self.stop(number) {
            self.deploy(number, release);
        }
    }

    /// Restarts the instances that apply refunds with another release.
    pub(super) fn replace_new_instances(&mut self, release: Release) {
        let new = self.instances.iter().filter(|(_, it)| it.release.applies_refunds());
        for number in Vec::from_iter(new.map(|(number, _)| *number)) {
            self.deploy(number, release);
        }
    }

    /// Notes that the running instances will notice a replaced database, at a time that the operator does not know.
    pub(super) fn expect_skipped_hooks(&mut self) {
        self.instances.values_mut().for_each(|instance| instance.may_skip_hooks = true);
    }

    /// Returns the serial number of the decision's transaction.
    fn submit(&self, number: u32, partition: PartitionId, event: &'static str) -> u64 {
        let entry = self.log.entry(partition, event);
        if let Some(instance) = self.instances.get(&number) {
            drop(instance.requests.send(Request::Submit(entry)));
        }
        entry.serial
    }

    /// Has each instance decide, while another service appends one of the `events` to the same partition.
    pub(super) async fn trade(&mut self, events: &[&'static str]) -> anyhow::Result<()> {
        let partition = PARTITIONS[self.below(PARTITIONS.len() as u32) as usize];
        for number in 0..INSTANCES {
            let release = self.instances.get(&number).map(|instance| instance.release);
            match self.below(6) {
                0 => self.submit(number, partition, SALE),
                1 => self.submit(number, partition, MAIL),
                2 => self.submit(number, partition, VIEW),
                3 if release.is_some_and(Release::applies_refunds) => {
                    self.submit(number, partition, REFUND)
                }
                _ => continue,
            };
        }
        sleep(self.random.between(Duration::ZERO, PAUSE / 20)).await;
        match events[self.below(events.len() as u32) as usize] {
            TIMER => {
                let timer = Timer::new("remind", "order").after(SECOND, "");
                self.log.client.append(partition, timer).await?;
            }
            event => _ = self.log.append(partition, event).await?,
        }
        sleep(self.random.between(Duration::ZERO, PAUSE / 2)).await;
        Ok(())
    }

    /// Compares the rows with the log up to the database's marks.
    pub(super) fn check_rows(&self) -> anyhow::Result<Rows> {
        let logs = longest_logs(&self.log.history);
        let mut rows = Rows { is_current: true, missing: BTreeSet::new() };
        for partition in PARTITIONS {
            let log = logs.get(&partition).map_or(&[][..], Vec::as_slice);
            let (mark, serials) = self.database.serials(partition);
            rows.is_current &= mark.count() == log.len() as u64;
            let mut expected = Vec::new();
            for record in log.iter().take(mark.count() as usize).map(|stored| stored.record()) {
                match (record.labels().event(), serial_in(record.data())) {
                    (Some(REFUND), Some(serial)) if !serials.contains(&serial) => {
                        rows.missing.extend((!self.given_up.contains(&serial)).then_some(serial));
                    }
                    (Some(SALE | MAIL | REFUND), Some(serial)) => expected.push(serial),
                    _ => {}
                }
            }
            ensure!(serials == expected, "{partition} has the rows {serials:?}, not {expected:?}");
        }
        let missing = &rows.missing;
        ensure!(
            self.may_pass_refunds || missing.is_empty(),
            "the database has passed the refunds {missing:?}, which a release had declared"
        );
        Ok(rows)
    }

    /// Stops the database's faults, and waits until each instance has caught up. If the database lacks refunds, each
    /// instance of the new release has to report that instead. Returns whether one does.
    pub(super) async fn settle(&self) -> anyhow::Result<bool> {
        self.database.calm();
        let began = Instant::now();
        loop {
            let statuses = join_all(self.instances.values().map(Instance::status)).await;
            let Rows { is_current, missing } = self.check_rows()?;
            let releases = Vec::from_iter(self.instances.values().map(|it| it.release));
            let expected = Vec::from_iter(releases.iter().map(|release| match release {
                Release::New if !missing.is_empty() => Status::Refused,
                _ => Status::Current,
            }));
            if statuses == expected && (is_current || !expected.contains(&Status::Current)) {
                return Ok(expected.contains(&Status::Refused));
            }
            if began.elapsed() >= SETTLE_TIMEOUT {
                bail!(
                    "the database lacks the refunds {missing:?}, and {releases:?} are {statuses:?}"
                );
            }
            sleep((PAUSE / 4).max(began.elapsed() / 4).min(2 * SECOND)).await;
        }
    }

    /// Accepts the loss of the refunds that the database has passed so far, and of no others.
    pub(super) fn give_up_refunds(&mut self) -> anyhow::Result<()> {
        let Rows { missing, .. } = self.check_rows()?;
        self.given_up.extend(missing);
        self.may_pass_refunds = false;
        Ok(())
    }

    /// Checks that the hooks of a plain append and of a decision run. All instances must have caught up.
    pub(super) async fn check_hooks(&mut self) -> anyhow::Result<()> {
        if self.instances.values().any(|instance| instance.may_skip_hooks) {
            return Ok(());
        }
        let numbers = Vec::from_iter(self.instances.keys().copied());
        let number = numbers[self.below(numbers.len() as u32) as usize];
        let decided = self.submit(number, PARTITIONS[0], MAIL);
        let mails = [decided, self.log.append(PARTITIONS[1], MAIL).await?];
        let began = Instant::now();
        while let Some(mail) = mails.iter().find(|mail| !self.database.has_run_hook(**mail)) {
            ensure!(began.elapsed() < 5 * SECOND, "the hook of mail {mail} does not run");
            sleep(PAUSE / 10).await;
        }
        Ok(())
    }

    pub(super) fn marks(&self) -> [Mark; PARTITIONS.len()] {
        PARTITIONS.map(|partition| self.database.serials(partition).0)
    }
}

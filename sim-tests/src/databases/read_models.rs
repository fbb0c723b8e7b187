//! Runs in which instances decide on entities, and share a SQL read model of them.
//!
//! Instances are killed, and the database loses connections and fails over. Other programs append mistakes, which block
//! their entities until an instance repairs them. The read model refuses a change that is not JSON or does not name its
//! key, and so waits for the repair. In half of the runs it also meets negative numbers, which it applies unless it
//! already knows the repair. Other programs also append erasures. The entity and the read model have to agree on whether a
//! tagged event is a change.
//!
//! In the other runs, a few decisions make a change that the entity accepts and that overflows the read model's column. An
//! operator repairs or skips the change that the stall names. Some instances of those runs have an old release, which has
//! to leave some changes to the others.
//!
//! The run checks that:
//!
//! - a decision for which a caller has waited is in the read model;
//! - at the end, each partition of the read model equals its entities but for the skipped changes, or has applied a mistake
//!   and stopped at the repair;
//! - it has each erasure once, in its place among the changes;
//! - a read model that is rebuilt from empty tables equals the entities in every partition.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join, join_all};
use madsim::time::{sleep, timeout};
use waltz_client::errors::EntityError;
use waltz_client::untyped_entities::{ReadModelStep, keyed_changes, steps_of_resolved};
use waltz_client::{
    AppendRequest, Client, DecideError, Entities, Entity, FeedMode, HistoryOptions, LockKind, Mark,
    PartitionId, PartitionLocalLock, Query, SkippedChange, Transaction, TransactionId,
    partition_of,
};
use waltz_core::time::Random;
use waltz_marks::{Failure, FailureKind, Options};
use waltz_runtime_sim::SimHost;

use super::database::Connection;
use super::service::Application;
use super::trials::UNKNOWN_EVENT;
use super::{Database, PARTITIONS, PAUSE, Service};
use crate::workloads::{Stage, TIMEOUT, service_host};

/// The keys of each pair have the same home.
const KEYS: [[&str; 2]; 4] = [["a1", "a2"], ["b1", "b2"], ["c1", "c2"], ["d1", "d2"]];
/// Another key with each of those homes. No mistake blocks these entities.
const SPARE_KEYS: [&str; 4] = ["a0", "b0", "c0", "d0"];
const CALLERS: usize = 2;
const ERASURE: &str = "waltz-erased";
const PERSON: &str = "person";
/// The number in an event that is only tagged with an entity's key.
const TAGGED: i64 = 30;

/// An old release can't decode the numbers from here on.
const NEWER: u32 = 1 << 30;
/// The read model's column can't hold the numbers from here on. The operator repairs odd ones, and skips even ones.
const TOO_LARGE: u32 = 1 << 31;
const OVERFLOW: &str = "overflows with ";
/// The most such numbers in one run. Each can cost a restart.
const OVERFLOWS: u32 = 6;
const MOST_RESTARTS: u32 = 30;

fn ordinary_number(random: &mut Random) -> u32 {
    random.bits() as u32 % NEWER
}

/// What the instances of one run share besides their database.
#[derive(Default)]
struct Deployment {
    has_negatives: bool,
    overflows: u32,
    /// The operator's setting, which an instance reads when it starts.
    skips: Vec<String>,
}

type Shared = Arc<Mutex<Deployment>>;

fn locked(deployment: &Shared) -> std::sync::MutexGuard<'_, Deployment> {
    deployment.lock().expect("no holder panics")
}

/// An entity that keeps its changes, which are distinct positive numbers.
#[derive(Clone, Default)]
pub(super) struct Numbers(Vec<u32>);

impl Entity for Numbers {
    const KIND: &str = "numbers";
    type Change = u32;

    fn apply(&mut self, number: &u32) {
        self.0.push(*number);
    }

    fn home(key: &str) -> &str {
        &key[..1]
    }
}

/// A row of the read model. Unlike the entity, it can hold a negative number. An erasure adds a row with its person as the key.
#[derive(Debug, Clone)]
pub(super) struct Row {
    id: TransactionId,
    key: String,
    number: i64,
}

/// The read model's function.
pub(super) async fn apply(
    transaction: &Transaction,
    connection: &Connection,
    is_old: bool,
) -> Result<(), Failure> {
    let failure = |reason: String| Failure::new(FailureKind::Application, reason);
    let partition = transaction.partition();
    let data = transaction.bytes().await.map_err(|error| failure(error.to_string()))?;
    let mut rows = Vec::new();
    let id = transaction.id();
    for step in steps_of_resolved([(partition, transaction.event(), data)]).map_err(failure)? {
        let run = match step {
            ReadModelStep::Changes(run) => run,
            ReadModelStep::Erasure(key) => {
                rows.push(Row { id, key, number: 0 });
                continue;
            }
        };
        for change in run.changes {
            let number = String::from_utf8_lossy(&change.json).parse::<i64>();
            let number = number.map_err(|_| failure(format!("{change:?} is not a number")))?;
            if number >= i64::from(TOO_LARGE) {
                let name = run.suspect.unwrap_or_default();
                return Err(failure(format!("{name}: {OVERFLOW}{number} ")));
            }
            if is_old && number >= i64::from(NEWER) {
                return Err(failure(UNKNOWN_EVENT.to_owned()));
            }
            rows.push(Row { id, key: change.key, number });
        }
    }
    connection.insert_changes(partition, rows).await
}

/// Returns how many transactions the read model has applied, and the violations.
pub(super) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    let mut random = stage.world.random();
    let [serving, rebuilt] = [(); 2].map(|()| Database::for_rebuilds(Random::new(random.bits())));
    if random.bits().is_multiple_of(2) {
        serving.behave_like_postgres();
    }
    let has_negatives = random.bits().is_multiple_of(2);
    let deployment = &Arc::new(Mutex::new(Deployment { has_negatives, ..Deployment::default() }));
    let serve = Instance::serve;
    for number in 0..stage.plan.services {
        drop(start(stage, &serving, deployment, number, serve));
    }
    let end = stage.world.now() + stage.plan.storm;
    while stage.world.now() < end {
        sleep(random.between(Duration::ZERO, 5 * PAUSE)).await;
        match random.bits() % 6 {
            0 | 1 => serving.replicate(),
            2 => serving.fail_over(),
            _ => drop(start(
                stage,
                &serving,
                deployment,
                (random.bits() % u64::from(stage.plan.services)) as u32,
                serve,
            )),
        }
    }
    for number in 1..stage.plan.services {
        drop(start(stage, &serving, deployment, number, |_instance, _| async {}));
    }
    for (database, may_stop) in [(&serving, true), (&rebuilt, false)] {
        database.calm();
        let judging = async {
            for _ in 0..MOST_RESTARTS {
                let judge = move |instance: Instance, _| instance.judge(may_stop);
                if start(stage, database, deployment, 0, judge).await.is_ok_and(|is_done| is_done) {
                    return true;
                }
            }
            false
        };
        if !timeout(2 * TIMEOUT, judging).await.is_ok_and(|is_done| is_done) {
            database
                .report("a read model stays stalled although its entities are repaired".to_owned());
        }
    }
    (serving.applied(), [serving.violations(), rebuilt.violations()].concat())
}

/// Starts an instance, and kills the one that ran on its host.
fn start<F: Future<Output: Send> + Send + 'static>(
    stage: &Stage,
    database: &Database,
    deployment: &Shared,
    number: u32,
    job: impl FnOnce(Instance, Random) -> F + Send + 'static,
) -> madsim::task::JoinHandle<F::Output> {
    let config = stage.client_config();
    let planted = config.planted;
    let database = database.clone();
    let deployment = deployment.clone();
    database.disconnect(number);
    stage.world.start(&service_host(number), move |host: SimHost| async move {
        let mut random = host.random();
        let options = Options {
            timeout: Duration::from_millis(20),
            seed: random.bits(),
            planted,
            ..Options::new(database.dialect())
        };
        let config =
            if random.bits().is_multiple_of(4) { config.feed(FeedMode::Headers) } else { config };
        let skips = locked(&deployment).skips.join(",").parse().expect("the values are valid");
        let application = Application::ReadModel { is_old: number % 2 == 1 };
        let service = Service::running(application, database.clone(), number, options)
            .skipping_transactions(skips);
        let client =
            Client::connect_on(host.runtime(), config, service).await.expect("nobody gives up");
        let entities = client.entities(PARTITIONS).planted(planted).with_timeout(5 * PAUSE);
        job(Instance { client, entities, database, deployment }, random).await
    })
}

struct Instance {
    client: Client,
    entities: Entities<Numbers>,
    database: Database,
    deployment: Shared,
}

/// The state of each entity, and the end of each partition when the entities had those states.
struct Truth {
    states: BTreeMap<&'static str, Vec<u32>>,
    ends: Vec<Mark>,
}

impl Instance {
    async fn serve(self, mut random: Random) {
        let callers =
            join_all((0..CALLERS).map(|_| self.keep_deciding(Random::new(random.bits()))));
        let operator = async {
            loop {
                sleep(PAUSE).await;
                for partition in (0..PARTITIONS).map(PartitionId) {
                    self.remedy_overflow(partition).await;
                }
            }
        };
        join(join(callers, operator), self.keep_making_mistakes(random)).await;
    }

    /// Now and then, this is a number that an old release or the read model's column refuses.
    fn any_number(&self, random: &mut Random) -> u32 {
        let number = ordinary_number(random);
        let mut deployment = locked(&self.deployment);
        match random.bits() % 16 {
            _ if deployment.has_negatives => number,
            0 => NEWER + number,
            1 if deployment.overflows < OVERFLOWS => {
                deployment.overflows += 1;
                TOO_LARGE + number
            }
            _ => number,
        }
    }

    /// Repairs or skips the change that a stall names. Returns `None` if the partition has no such stall.
    async fn remedy_overflow(&self, partition: PartitionId) -> Option<()> {
        let why = self.client.standstills().remove(&partition)?;
        let word_after = |text: &str| why.rsplit_once(text)?.1.split([' ', '"']).next();
        let number: u32 = word_after(OVERFLOW)?.parse().ok()?;
        let id = TransactionId(word_after(" of transaction ")?.parse().ok()?);
        let only = HistoryOptions::new().after(Mark::before(id)).upto(id.mark());
        let found = self.client.history_with(partition, &Query::new(), only).await.ok()?;
        if number.is_multiple_of(2) {
            let index = word_after("change ")?.parse().ok()?;
            let value = SkippedChange { partition, id, index, log: found.log };
            locked(&self.deployment).skips.push(value.to_string());
        } else {
            let key = word_after("entity \"")?;
            let changes = keyed_changes(Numbers::KIND, found.transactions.first()?).await.ok()?;
            let own = changes.iter().filter(|(its, _)| its == key);
            let numbers = own.filter_map(|(_, json)| str::from_utf8(json).ok()?.parse().ok());
            let kept = numbers.filter(|number| *number < TOO_LARGE).collect();
            // Another instance may have been first.
            let _ = self.entities.repair(key, id, kept, "an overflow").await;
        }
        Some(())
    }

    async fn keep_deciding(&self, mut random: Random) {
        loop {
            sleep(random.between(Duration::ZERO, PAUSE)).await;
            let pair = KEYS[random.bits() as usize % KEYS.len()];
            let numbers = [self.any_number(&mut random), ordinary_number(&mut random)];
            let decide =
                move |_: [&Numbers; 2]| Ok::<_, Infallible>((numbers.map(|it| vec![it]), ()));
            let failovers = self.database.failovers();
            let (decided, ()) = join(
                self.entities.decide_together(pair, decide),
                self.sometimes_decide_on(pair[1], &mut random),
            )
            .await;
            match decided {
                Ok(()) if random.bits().is_multiple_of(2) => {
                    let has_waited = self.entities.wait_until_applied(pair[0], PAUSE).await.is_ok();
                    let rows = self.database.changes(self.entities.partition(pair[0]));
                    let is_applied = rows.iter().any(|row| row.number == i64::from(numbers[1]));
                    if has_waited && !is_applied && failovers == self.database.failovers() {
                        self.database.report(format!("a caller has waited for {pair:?} in vain"));
                    }
                }
                Ok(()) => {}
                Err(DecideError::Failed(error)) => self.repair(&pair, &error, &mut random).await,
            }
        }
    }

    /// Beside a decision on both keys of the pair, this one makes an atomic group.
    async fn sometimes_decide_on(&self, key: &str, random: &mut Random) {
        if random.bits().is_multiple_of(3) {
            let number = ordinary_number(random);
            // The decision on the pair repairs what blocks this one.
            let _ =
                self.entities.decide(key, move |_| Ok::<_, Infallible>((vec![number], ()))).await;
        }
    }

    async fn keep_making_mistakes(&self, mut random: Random) {
        let has_negatives = locked(&self.deployment).has_negatives;
        loop {
            sleep(random.between(Duration::ZERO, 8 * PAUSE)).await;
            let key = KEYS.as_flattened()[random.bits() as usize % (2 * KEYS.len())];
            let partition = self.entities.partition(key);
            if random.bits().is_multiple_of(2) {
                let erasure = AppendRequest::new(PERSON).event(ERASURE);
                self.client.append(partition, erasure.timeout(PAUSE)).detach();
            }
            // Only a decision or a repair can tell the read model whose lock a change without a key has.
            let is_decided = |row: &Row| row.number >= 0 && row.number != TAGGED;
            let is_known = self
                .database
                .changes(partition)
                .iter()
                .any(|row| row.key == key && is_decided(row));
            let lock = PartitionLocalLock::keyed(Numbers::KIND, key);
            let tag = format!("{}={key}", Numbers::KIND).parse().expect("it names a lock");
            let mistake = match random.bits() % 4 {
                0 if has_negatives => {
                    AppendRequest::new("-1").label("key.0", key).append_lock(lock).forwarded()
                }
                1 if is_known => AppendRequest::new("20").append_lock(lock),
                2 => AppendRequest::new(TAGGED.to_string()).tag(LockKind::Append, &tag),
                _ => AppendRequest::new("{cents: 20}")
                    .label("key.0", key)
                    .append_lock(lock)
                    .forwarded(),
            };
            self.client.append(partition, mistake.timeout(PAUSE)).detach();
        }
    }

    /// Replaces the change that an error names by up to two numbers. Only the entity that it blocks accepts that.
    async fn repair(&self, keys: &[&str], error: &EntityError, random: &mut Random) {
        let &EntityError::Unreadable { id, .. } = error else { return };
        // The second attempt is that of an instance which has lost the race for the repair. It has to be refused.
        for key in keys.iter().flat_map(|key| [key; 2]) {
            let changes = (0..random.bits() % 3).map(|_| ordinary_number(random)).collect();
            let _ = self.entities.repair(key, id, changes, "a mistake").await;
        }
    }

    /// Repairs all entities, and compares the read model with them. Returns `false` if the operator had to step in first.
    async fn judge(self, may_stop: bool) -> bool {
        self.outlast_killed_instances().await;
        let Truth { states, ends } = loop {
            match self.read_entities().await {
                Some(truth) => break truth,
                None => sleep(PAUSE).await,
            }
        };
        for (partition, end) in (0..).map(PartitionId).zip(ends) {
            let Some(has_stopped) = self.await_end_or_stop(partition, end).await else {
                return false;
            };
            let mut rows = self.database.changes(partition);
            rows.retain(|row| end.includes(row.id));
            if has_stopped {
                if !may_stop || rows.iter().all(|row| row.number >= 0) {
                    self.database
                        .report(format!("the read model of {partition} has stopped without cause"));
                }
                continue;
            }
            for (key, state) in &states {
                let applied = rows.iter().filter(|row| row.key == *key).map(|row| row.number);
                let is_here = partition_of(Numbers::home(key), PARTITIONS) == partition;
                let is_skipped = |number: u32| number >= TOO_LARGE && number.is_multiple_of(2);
                let expected = state.iter().filter(|number| !is_skipped(**number));
                if is_here && !applied.eq(expected.map(|number| i64::from(*number))) {
                    self.database
                        .report(format!("the read model of {key} differs from the entity"));
                }
            }
            let erasures = Query::new().event(ERASURE);
            let Ok(erasures) = self.client.history(partition, &erasures).await else {
                return false;
            };
            let erasures = erasures.transactions.iter().map(Transaction::id);
            let applied = rows.iter().filter(|row| row.key == PERSON).map(|row| row.id);
            if !applied.eq(erasures.filter(|id| end.includes(*id)))
                || !rows.is_sorted_by_key(|row| row.id)
            {
                self.database
                    .report(format!("the read model of {partition} lacks an erasure in its place"));
            }
        }
        true
    }

    /// Commits a decision in each partition. A mistake or a repair that a killed instance has left at a server commits before
    /// that, so it can't outdate the comparison.
    async fn outlast_killed_instances(&self) {
        for key in SPARE_KEYS {
            while self.entities.decide(key, |_| Ok::<_, Infallible>((vec![1], ()))).await.is_err() {
                sleep(PAUSE).await;
            }
        }
    }

    /// Returns `None` if an entity needed a repair, a call has failed, or the log has grown meanwhile.
    async fn read_entities(&self) -> Option<Truth> {
        let ends = self.ends().await?;
        let mut states = BTreeMap::new();
        for key in KEYS.as_flattened() {
            match self.entities.read(key, |numbers| numbers.0.clone()).await {
                Ok(state) => _ = states.insert(*key, state),
                Err(error) => self.repair(&[key], &error, &mut Random::new(ends[0].count())).await,
            }
        }
        let is_complete = states.len() == 2 * KEYS.len() && self.ends().await? == ends;
        is_complete.then_some(Truth { states, ends })
    }

    async fn ends(&self) -> Option<Vec<Mark>> {
        let ends = (0..PARTITIONS).map(|partition| self.client.end_of(PartitionId(partition)));
        join_all(ends).await.into_iter().map(Result::ok).collect()
    }

    /// Returns whether the partition has stopped at a late repair before its end, or `None` after an operator's remedy.
    async fn await_end_or_stop(&self, partition: PartitionId, end: Mark) -> Option<bool> {
        while end.id().is_some_and(|id| !self.database.has_applied(partition, id)) {
            if self
                .client
                .standstills()
                .get(&partition)
                .is_some_and(|why| why.contains("Rebuild the read model"))
            {
                return Some(true);
            }
            if self.remedy_overflow(partition).await.is_some() {
                return None;
            }
            sleep(PAUSE).await;
        }
        Some(false)
    }
}

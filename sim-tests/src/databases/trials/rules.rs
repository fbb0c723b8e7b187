//! One situation for each way in which a trial could break the three rules of `docs/guide-trials.md`. The seed selects
//! one. There are no random faults, so every valid call has to commit in time.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::{join, join_all};
use madsim::time::{Instant, sleep, timeout};
use waltz_client::classify::{Classify, ErrorKind};
use waltz_client::{Outcome, PartitionId, Partitions, TransactionId};
use waltz_runtime_sim::SimHost;

use super::instance::{Deployment, Instance};
use super::posting::Effect;
use super::request::{Action, FIRST_UNLOCKED, Request};
use crate::databases::PAUSE;
use crate::databases::database::Migration;
use crate::databases::service::Trials;
use crate::workloads::{Stage, TIMEOUT, service_host};

const SECOND: Duration = Duration::from_secs(1);
const FIRST: PartitionId = PartitionId(0);
const OTHER: PartitionId = PartitionId(1);

#[derive(Debug, Clone, Copy)]
enum Case {
    // The rows are those of some serial order.
    SharedRow,
    BatchBehindTrial,
    StuckBatch,
    LogOutage,
    LateAppend,
    IndependentPartitions,
    // No migration hides rows.
    Migration(Migration),
    ReadInSavepoint,
    // Sharing a trial changes no call's outcome.
    Sharing(Effect),
    LockedRow,
    CallerLeaves,
    HangingApply,
    Overtaken,
}

const CASES: [Case; 16] = [
    Case::SharedRow,
    Case::BatchBehindTrial,
    Case::StuckBatch,
    Case::LogOutage,
    Case::IndependentPartitions,
    Case::Migration(Migration::Column),
    Case::Migration(Migration::View),
    Case::Migration(Migration::Trigger),
    Case::ReadInSavepoint,
    Case::Sharing(Effect::UsesRandomDefault),
    Case::Sharing(Effect::CreatesTemporaryTable),
    Case::LockedRow,
    Case::CallerLeaves,
    Case::HangingApply,
    Case::Overtaken,
    Case::LateAppend,
];

pub(super) async fn perform(stage: &Stage, mut deployment: Deployment) -> anyhow::Result<()> {
    let case = CASES[stage.seed as usize % CASES.len()];
    deployment.database.calm();
    let holds_on_mysql = matches!(case, Case::Sharing(_) | Case::LockedRow | Case::CallerLeaves);
    if !holds_on_mysql {
        deployment.database.behave_like_postgres();
    }
    deployment.config = deployment.config.request_timeout(5 * SECOND).mount_timeout(10 * SECOND);
    stage.recovery.wait().await.context("the cluster has not started")?;
    let own = stage.clone();
    let running = stage.world.start(&service_host(0), move |host| async move {
        let situation = Situation { host, deployment };
        match case {
            Case::SharedRow => situation.shared_row().await,
            Case::BatchBehindTrial => situation.batch_behind_trial().await,
            Case::StuckBatch => situation.stuck_batch().await,
            Case::LogOutage => situation.log_outage(&own).await,
            Case::LateAppend => situation.late_append(&own).await,
            Case::IndependentPartitions => situation.independent_partitions().await,
            Case::Migration(migration) => situation.across(migration, Action::Commit).await,
            Case::ReadInSavepoint => {
                situation.across(Migration::Table, Action::RollBackAndDecline).await
            }
            Case::Sharing(effect) => situation.sharing(effect).await,
            Case::LockedRow => situation.locked_row(None).await,
            Case::CallerLeaves => situation.locked_row(Some(PAUSE)).await,
            Case::HangingApply => situation.hanging_apply().await,
            Case::Overtaken => situation.overtaken().await,
        }
    });
    let ended = async { timeout(TIMEOUT, running).await.context("a call does not end")?? };
    ended.await.with_context(|| format!("{case:?}"))
}

struct Situation {
    host: SimHost,
    deployment: Deployment,
}

fn request(partition: PartitionId, effect: Effect) -> Request {
    Request { partition, effect, timeout: Some(2 * SECOND), ..Request::default() }
}

async fn commit(instance: &Instance, request: Request) -> anyhow::Result<()> {
    instance.submit(request).await.into_result()?;
    Ok(())
}

async fn commit_all(
    instance: &Instance,
    requests: impl IntoIterator<Item = Request>,
) -> anyhow::Result<()> {
    let calls = requests.into_iter().map(|request| commit(instance, request));
    join_all(calls).await.into_iter().collect()
}

impl Situation {
    /// Connects an instance, and waits until it has decided in each of its partitions.
    async fn connect(
        &self,
        number: u32,
        trials: Trials,
        partitions: &[PartitionId],
    ) -> anyhow::Result<Instance> {
        let mut deployment = self.deployment.clone();
        let mounted = Partitions::Only(partitions.iter().copied().collect());
        deployment.config = deployment.config.partitions(mounted);
        let instance = deployment.connect(&self.host, number, trials).await;
        for &partition in partitions {
            commit(&instance, Request { partition, ..Request::default() }).await?;
        }
        Ok(instance)
    }

    /// Two partitions create the same row at once. Neither learns of the other only after its append.
    async fn shared_row(&self) -> anyhow::Result<()> {
        let instance = self.connect(0, Trials::InTurns, &[FIRST, OTHER]).await?;
        commit_all(&instance, [FIRST, OTHER].map(|it| request(it, Effect::CreatesDay))).await?;
        let refused = self.deployment.database.refused_commits();
        ensure!(refused == 0, "the database refuses a commit after its append");
        Ok(())
    }

    /// A batch of an instance without trials takes its snapshot, and then waits for a trial that creates the same row.
    async fn batch_behind_trial(&self) -> anyhow::Result<()> {
        let with_trials = self.connect(0, Trials::InTurns, &[FIRST]).await?;
        let without = self.connect(1, Trials::Off, &[OTHER]).await?;
        let slow = Request { duration: PAUSE, ..request(FIRST, Effect::CreatesDay) };
        let batch = async {
            sleep(PAUSE / 4).await;
            commit(&without, request(OTHER, Effect::CreatesDay)).await
        };
        let (tried, applied) = join(commit(&with_trials, slow), batch).await;
        tried.and(applied)
    }

    /// A batch waits for another program's lock. Only its own partition stands still, and health says so.
    async fn stuck_batch(&self) -> anyhow::Result<()> {
        let instance = self.connect(0, Trials::InTurns, &[FIRST, OTHER]).await?;
        let database = &self.deployment.database;
        database.lock_account(Some((OTHER, 0)));
        instance.append(request(OTHER, Effect::None));
        for _ in 0..6 {
            sleep(2 * SECOND).await;
            commit(&instance, request(FIRST, Effect::None)).await?;
        }
        let problem = instance.client.health().problem().context("the client is healthy")?;
        ensure!(problem.contains("partition p1 is stalled"), "{problem}");
        database.lock_account(None);
        instance.client.wait_until_applied(OTHER, TransactionId(1), SECOND).await?;
        commit(&instance, request(OTHER, Effect::None)).await
    }

    /// A trial whose append gets no answer lets another partition have the turn.
    async fn log_outage(&self, stage: &Stage) -> anyhow::Result<()> {
        let instance = self.connect(0, Trials::InTurns, &[FIRST, OTHER]).await?;
        let oracle = &self.deployment.oracle;
        let before = oracle.executions();
        let nodes = stage.cluster.addresses();
        nodes.iter().for_each(|node| stage.world.pause(node));
        let outage = async {
            sleep(SECOND).await;
            nodes.iter().for_each(|node| stage.world.resume(node));
            oracle.executions() - before
        };
        let requests = [FIRST, OTHER].map(|partition| Request { partition, ..Request::default() });
        let (committed, decided) = join(commit_all(&instance, requests), outage).await;
        ensure!(decided == 2, "{decided} partitions have had their turn");
        committed
    }

    /// A trial gives up its turn while its append is in flight, so another instance decides on the same rows. The oracle
    /// checks that the second decision runs again, although it names no lock.
    async fn late_append(&self, stage: &Stage) -> anyhow::Result<()> {
        let one = self.connect(0, Trials::InTurns, &[FIRST]).await?;
        let other = self.connect(1, Trials::InTurns, &[FIRST]).await?;
        let nodes = stage.cluster.addresses();
        nodes.iter().for_each(|node| stage.world.pause(node));
        let outage = async {
            sleep(SECOND).await;
            nodes.iter().for_each(|node| stage.world.resume(node));
        };
        let unlocked = Request { account: FIRST_UNLOCKED, ..Request::default() };
        let calls = join_all([&one, &other].map(|instance| commit(instance, unlocked.clone())));
        join(calls, outage).await.0.into_iter().collect()
    }

    async fn independent_partitions(&self) -> anyhow::Result<()> {
        let instance = self.connect(0, Trials::InParallel, &[FIRST, OTHER]).await?;
        let slow = |partition| Request { partition, duration: SECOND, ..Request::default() };
        let began = Instant::now();
        commit_all(&instance, [FIRST, OTHER].map(slow)).await?;
        ensure!(began.elapsed() < 2 * SECOND, "the trials take turns");
        Ok(())
    }

    /// A migration commits between a trial's snapshot and its first query. The oracle checks the rows and the answer.
    async fn across(&self, migration: Migration, action: Action) -> anyhow::Result<()> {
        let instance = self.connect(0, Trials::InTurns, &[FIRST]).await?;
        let call = instance.submit(Request { action, ..request(FIRST, Effect::None) });
        let ((), outcome) = join(self.deployment.database.migrate(migration, PAUSE), call).await;
        ensure!(matches!(outcome, Outcome::Committed(_) | Outcome::Ignored), "{outcome:?}");
        Ok(())
    }

    /// Each of these calls would succeed in a transaction of its own. The oracle checks what they have read.
    async fn sharing(&self, effect: Effect) -> anyhow::Result<()> {
        let instance = self.connect(0, Trials::InTurns, &[FIRST]).await?;
        commit_all(&instance, vec![request(FIRST, effect); 4]).await
    }

    /// An `apply` waits for another program's lock. Its call times out, and calls for other rows commit.
    async fn locked_row(&self, own_timeout: Option<Duration>) -> anyhow::Result<()> {
        let instance = self.connect(0, Trials::InTurns, &[FIRST, OTHER]).await?;
        self.deployment.database.lock_account(Some((FIRST, 1)));
        let blocked = Request { account: 1, timeout: own_timeout, ..Request::default() };
        // If its caller leaves, no other call needs a timeout to end the wait.
        let timeout = own_timeout.is_none().then_some(2 * SECOND);
        let others = async {
            sleep(PAUSE / 4).await;
            let others = [FIRST, OTHER].map(|it| Request { timeout, ..request(it, Effect::None) });
            commit_all(&instance, others).await
        };
        let began = Instant::now();
        let (outcome, others) = join(instance.submit(blocked), others).await;
        let has_timed_out =
            matches!(&outcome, Outcome::Failed(error) if error.kind() == ErrorKind::TimedOut);
        ensure!(has_timed_out, "{outcome:?}");
        ensure!(began.elapsed() < 2 * SECOND, "the calls take {:?}", began.elapsed());
        others
    }

    /// Another writer's record precedes those of a shared trial. No other partition writes before they are applied again,
    /// because they might then give other rows than the trial's second decision has seen.
    async fn overtaken(&self) -> anyhow::Result<()> {
        let instance = self.connect(0, Trials::InTurns, &[FIRST, OTHER]).await?;
        let database = &self.deployment.database;
        let known = database.commits().len();
        let slow = Request { duration: PAUSE, ..request(FIRST, Effect::None) };
        let meanwhile = async {
            sleep(PAUSE / 4).await;
            instance.append(Request { account: 1, ..Request::default() });
            commit(&instance, request(OTHER, Effect::None)).await
        };
        let shared = commit_all(&instance, [request(FIRST, Effect::None), slow]);
        let (shared, meanwhile) = join(shared, meanwhile).await;
        let order = Vec::from_iter(database.commits()[known..].iter().map(|it| it.partition));
        ensure!(order == [FIRST, OTHER], "the partitions commit in the order {order:?}");
        shared.and(meanwhile)
    }

    /// The code of an `apply` can't be interrupted, so the partition has to wait. Its caller does not, and health says so.
    async fn hanging_apply(&self) -> anyhow::Result<()> {
        let instance = self.connect(0, Trials::InTurns, &[FIRST]).await?;
        let began = Instant::now();
        let outcome =
            instance.submit(Request { effect: Effect::Hangs, ..Request::default() }).await;
        ensure!(matches!(outcome, Outcome::Failed(_)), "{outcome:?}");
        ensure!(began.elapsed() < 5 * SECOND, "the call takes {:?}", began.elapsed());
        sleep(7 * SECOND).await;
        let problem = instance.client.health().problem().context("the client is healthy")?;
        ensure!(problem.contains("`apply` hangs"), "{problem}");
        commit(&instance, Request::default()).await?;
        ensure!(instance.client.health().is_healthy(), "the stall outlasts its trial");
        Ok(())
    }
}

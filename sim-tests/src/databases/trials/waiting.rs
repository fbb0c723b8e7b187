//! Situations in which calls have to wait, each with the bound that must hold. The seed selects one. There are no random
//! faults, which would excuse any delay.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::{join, join_all};
use madsim::time::{Instant, sleep, timeout};
use waltz_client::workers::{Timer, WorkerOptions, WorkerStart};
use waltz_client::{Outcome, PartitionId, Query};
use waltz_runtime_sim::SimHost;

use super::instance::{Deployment, Instance, ORDER};
use super::posting::Effect;
use super::request::{FIRST_UNLOCKED, Request};
use crate::databases::{Database, PAUSE};
use crate::workloads::{Stage, TIMEOUT, service_host};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
enum Case {
    SlowDecision,
    LogOutage,
    BusyWriter,
    IdleObserver,
    CancelledTimer,
    ExpiredMember,
    LateCall,
    Burst,
    ClosingWorker,
    Stall(Effect),
    /// The load is this multiple of the capacity.
    HotLock(u32),
}

/// Each case, and whether its instance has trials.
const CASES: [(Case, bool); 17] = [
    (Case::SlowDecision, true),
    (Case::LogOutage, true),
    (Case::BusyWriter, true),
    (Case::IdleObserver, true),
    (Case::CancelledTimer, true),
    (Case::ExpiredMember, true),
    (Case::Stall(Effect::InvalidValue), false),
    (Case::Stall(Effect::InvalidValue), true),
    (Case::Stall(Effect::Unknown), false),
    (Case::Stall(Effect::Unknown), true),
    (Case::HotLock(2), false),
    (Case::HotLock(2), true),
    (Case::HotLock(5), false),
    (Case::HotLock(5), true),
    (Case::LateCall, true),
    (Case::Burst, true),
    (Case::ClosingWorker, true),
];

pub(super) async fn perform(stage: &Stage, mut deployment: Deployment) -> anyhow::Result<()> {
    let (case, has_trials) = CASES[stage.seed as usize % CASES.len()];
    deployment.database.calm();
    if matches!(case, Case::LateCall) {
        deployment.database.behave_like_postgres();
    }
    deployment.config = deployment.config.request_timeout(5 * SECOND).mount_timeout(10 * SECOND);
    stage.recovery.wait().await.context("the cluster has not started")?;
    let own = stage.clone();
    let running = stage.world.start(&service_host(0), move |host| async move {
        let instance = deployment.connect(&host, 0, has_trials.into()).await;
        instance.submit(Request::default()).await.into_result()?;
        match case {
            Case::SlowDecision => slow_decision(&instance).await,
            Case::LogOutage => log_outage(&instance, &own, &deployment.database).await,
            Case::BusyWriter => busy_writer(&instance).await,
            Case::IdleObserver => idle_observer(&instance, &host, &deployment).await,
            Case::CancelledTimer => cancelled_timer(&instance).await,
            Case::ExpiredMember => expired_member(&instance).await,
            Case::LateCall => late_call(&instance).await,
            Case::Burst => burst(&instance, &deployment.database).await,
            Case::ClosingWorker => closing_worker(&instance).await,
            Case::Stall(effect) => stall(&instance, effect).await,
            Case::HotLock(factor) => hot_lock(&instance, factor).await,
        }
    });
    let ended = async { timeout(TIMEOUT, running).await.context("a call does not end")?? };
    ended.await.with_context(|| format!("{case:?}, with trials: {has_trials}"))
}

fn lasting(duration: Duration) -> Request {
    Request { duration, ..Request::default() }
}

/// A slow decision fails alone, and before the timeouts of the others.
async fn slow_decision(instance: &Instance) -> anyhow::Result<()> {
    use Outcome::{Committed, Failed};
    for timeout in [Some(SECOND), None] {
        let quick = Request { timeout, ..Request::default() };
        let began = Instant::now();
        let requests = [quick.clone(), lasting(10 * SECOND), quick];
        let outcomes = join_all(requests.map(|it| instance.submit(it))).await;
        ensure!(matches!(outcomes[..], [Committed(_), Failed(_), Committed(_)]), "{outcomes:?}");
        ensure!(began.elapsed() < 5 * SECOND, "the calls take {:?}", began.elapsed());
    }
    Ok(())
}

/// A trial releases the mark before the database's idle timeout, and its caller still learns the outcome.
async fn log_outage(instance: &Instance, stage: &Stage, database: &Database) -> anyhow::Result<()> {
    let nodes = stage.cluster.addresses();
    nodes.iter().for_each(|node| stage.world.pause(node));
    let outage = async {
        sleep(3 * SECOND).await;
        nodes.iter().for_each(|node| stage.world.resume(node));
        database.has_locked_mark()
    };
    let (outcome, was_locked) = join(instance.submit(Request::default()), outage).await;
    ensure!(!was_locked, "the mark stays locked while the log is unavailable");
    outcome.into_result()?;
    Ok(())
}

/// Decisions commit although the log is never quiet, even if their `apply` reads ids.
async fn busy_writer(instance: &Instance) -> anyhow::Result<()> {
    let request = Request {
        account: FIRST_UNLOCKED,
        effect: Effect::StoresId,
        timeout: Some(SECOND),
        ..Request::default()
    };
    let mut decisions = pin!(async {
        sleep(PAUSE / 4).await;
        join_all([(); 4].map(|()| instance.submit(request.clone()))).await
    });
    loop {
        match timeout(Duration::from_millis(2), &mut decisions).await {
            Ok(outcomes) => {
                return Ok(outcomes.into_iter().try_for_each(|it| it.into_result().map(drop))?);
            }
            Err(_) => instance.append(Request::default()),
        }
    }
}

/// An instance that waits for nothing rarely reads the mark, and still decides promptly on current rows.
async fn idle_observer(
    instance: &Instance,
    host: &SimHost,
    deployment: &Deployment,
) -> anyhow::Result<()> {
    const BATCHES: u64 = 100;
    let observer = deployment.connect(host, 1, host.random().bits().is_multiple_of(2).into()).await;
    let mut connections = [0; 2];
    // The first round lets the observer start.
    for count in &mut connections {
        for _ in 0..BATCHES {
            instance.submit(Request::default()).await.into_result()?;
        }
        *count = deployment.database.connections_of(1);
    }
    let polls = connections[1] - connections[0];
    ensure!(polls < BATCHES / 4, "the observer polls {polls} times for {BATCHES} batches");
    observer
        .submit(Request { timeout: Some(PAUSE), retries: Some(0), ..Request::default() })
        .await
        .into_result()?;
    Ok(())
}

/// A timer that is cancelled while its result is being tried gets no result.
async fn cancelled_timer(instance: &Instance) -> anyhow::Result<()> {
    let client = &instance.client;
    let partition = PartitionId(0);
    let timer = Timer::new("expire", "order");
    let worker = client.worker(WorkerOptions::new("expire").tiny()).await?;
    client.append(partition, timer.after(Duration::ZERO, "")).await?;
    let completion =
        instance.finish(worker.next().await.context("the worker ends")?, lasting(PAUSE));
    sleep(PAUSE / 4).await;
    let cancelled = client.append(partition, timer.cancel()).await?;
    drop(completion.await);
    sleep(SECOND).await;
    let log = client.history(partition, &Query::new()).await?.transactions;
    ensure!(
        log.iter().all(|one| one.id() <= cancelled || one.is_bookkeeping()),
        "a cancelled timer has a result"
    );
    Ok(())
}

/// A call expires after a later decision of its trial has read its rows. The oracle checks what that one commits.
async fn expired_member(instance: &Instance) -> anyhow::Result<()> {
    let hurried = Request { timeout: Some(PAUSE / 2), ..Request::default() };
    join(instance.submit(hurried), instance.submit(lasting(PAUSE))).await.1.into_result()?;
    Ok(())
}

/// A call arrives after a trial has taken its snapshot. The oracle checks that it sees what its caller has written.
async fn late_call(instance: &Instance) -> anyhow::Result<()> {
    let late = async {
        sleep(PAUSE / 8).await;
        instance.submit(Request::default()).await
    };
    join(instance.submit(lasting(PAUSE / 4)), late).await.1.into_result()?;
    Ok(())
}

/// Simultaneous decisions share a trial, which commits. A rollback would be correct too, so the oracle can't tell.
async fn burst(instance: &Instance, database: &Database) -> anyhow::Result<()> {
    // The other partition has started by then.
    sleep(SECOND).await;
    let before = database.connections_of(0);
    for outcome in join_all([(); 8].map(|()| instance.submit(Request::default()))).await {
        outcome.into_result()?;
    }
    let used = database.connections_of(0) - before;
    ensure!(used == 1, "the decisions take {used} database transactions");
    Ok(())
}

/// A closing worker commits a result that waits behind other decisions for longer than a lease.
async fn closing_worker(instance: &Instance) -> anyhow::Result<()> {
    let worker = instance
        .client
        .worker(WorkerOptions::new("post").event(ORDER).start(WorkerStart::Beginning).lease(PAUSE))
        .await?;
    instance.append(Request::default());
    let job = worker.next().await.context("the worker ends")?;
    let others = join_all([(); 5].map(|()| instance.submit(lasting(PAUSE))));
    let close = async {
        sleep(PAUSE / 4).await;
        let completion = instance.complete(job, Request { account: 1, ..Request::default() }).await;
        worker.close().await;
        completion.await
    };
    join(others, close).await.1.context("the result is not committed")
}

/// Decisions that conflict with a transaction that can't be applied fail in time, and name it.
async fn stall(instance: &Instance, effect: Effect) -> anyhow::Result<()> {
    instance.append(Request { effect, ..Request::default() });
    let calls = join_all([(); 3].map(|()| instance.submit(lasting(PAUSE))));
    for outcome in timeout(15 * SECOND, calls).await.context("a call keeps waiting")? {
        let error = outcome.into_result().err().context("a call succeeds")?;
        ensure!(error.to_string().contains("transaction 1"), "the cause is missing: {error}");
    }
    Ok(())
}

/// An overloaded lock keeps 0.8 of its commits.
async fn hot_lock(instance: &Instance, factor: u32) -> anyhow::Result<()> {
    const SAMPLE: u32 = 20;
    let request = lasting(Duration::from_millis(30));
    let began = Instant::now();
    join_all((0..SAMPLE).map(|_| instance.submit(request.clone()))).await;
    let interval = began.elapsed() / SAMPLE;
    let began = Instant::now();
    // The queue has reached its full length by then.
    let measured = 3 * SECOND..5 * SECOND;
    let request = &Request { timeout: Some(SECOND), ..request };
    let arrivals = (0..).map(|call| interval * call / factor).take_while(|at| *at < measured.end);
    let calls = arrivals.map(|at| async move {
        sleep(at).await;
        matches!(instance.submit(request.clone()).await, Outcome::Committed(_))
            .then(|| began.elapsed())
    });
    let commits = join_all(calls).await.into_iter().flatten().filter(|at| measured.contains(at));
    let share = (interval * commits.count() as u32).div_duration_f64(measured.end - measured.start);
    ensure!(share >= 0.8, "commits fall to {share:.2} of the capacity");
    // The spike is over.
    instance.submit(request.clone()).await.into_result()?;
    Ok(())
}

//! Lets handles read the state of the client's machine, and polls the ends of partitions that are behind.
//!
//! Handles read the machine itself, under a lock, so that the driver has nothing to publish in each turn.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;
use waltz_core_client::{Answer, NodeQuestion, Obstacle};

use super::{Health, PartitionHealth};
use crate::connection::channel::call::{Call, Question};
use crate::connection::channel::queue::{CallSender, WeakCallSender};
use crate::connection::shared::Shared;

/// How often the servers are asked for the ends of partitions that are behind.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn health_of(shared: &Shared) -> Health {
    let inspected = shared.inspect(|machine| {
        let progress = |id| Some((id, machine.progress(id)?));
        let partitions: Vec<_> = machine.attached_partitions().filter_map(progress).collect();
        (machine.connection_problem(), partitions)
    });
    let (problem, partitions) = match inspected {
        Ok(state) => state,
        Err(end) => return Health::disconnected(end.to_string()),
    };
    let ends = shared.monitor.ends();
    let partitions = partitions.into_iter().map(|(id, progress)| {
        let applied = progress.received.and(shared.marks.of(id));
        let end = progress.received.max(applied).max(ends.get(&id).copied());
        let stall = || shared.trial_delays.stall(id).or_else(|| shared.mark_checks.doubt(id));
        let obstacle = progress.obstacle.or_else(|| stall().map(Obstacle::Stalled));
        (id, PartitionHealth::new(obstacle, applied, end))
    });
    let connection_problem = problem.map(|problem| format!("no node is reachable: {problem}"));
    let workers = shared.monitor.problems().values().cloned().collect();
    Health { connection_problem, partitions: partitions.collect(), workers }
}

/// Whether servers can tell more about the lag than the feeds do.
pub(super) fn needs_ends(health: &Health) -> bool {
    health.is_connected() && health.partitions.values().any(PartitionHealth::is_behind)
}

/// Starts the task that polls the ends, unless it runs. The task does not keep the client open.
pub(super) fn poll_ends(shared: &Arc<Shared>, calls: &CallSender) {
    if shared.monitor.is_polling.swap(true, Ordering::AcqRel) {
        return;
    }
    let shared = shared.clone();
    let weak = calls.downgrade();
    let task = async move {
        while poll_once(&shared, &weak).await.is_some() {}
        shared.monitor.ends().clear();
        shared.monitor.is_polling.store(false, Ordering::Release);
    };
    // A closed client has no lag to report.
    let _ = calls.send(Call::Spawn(Box::pin(task)));
}

/// Asks the servers of the partitions that are behind, then pauses. `None` when there is nothing more to poll.
async fn poll_once(shared: &Shared, calls: &WeakCallSender) -> Option<()> {
    let health = Some(health_of(shared)).filter(needs_ends)?;
    let Answer::Cluster(cluster) = ask(calls, Question::Describe { formed: false }).await? else {
        return None;
    };
    let is_behind = |id| health.partitions.get(&id).is_some_and(PartitionHealth::is_behind);
    let behind = cluster.partitions.iter().filter(|view| is_behind(view.partition));
    for server in behind.filter_map(|view| view.owner).collect::<BTreeSet<_>>() {
        let question = Question::AskNode { node: Some(server), question: NodeQuestion::Status };
        if let Some(Answer::Status(status)) = ask(calls, question).await {
            // A server that is still recovering does not know the end.
            let open = status.partitions.iter().filter(|served| served.open);
            let ends = open.map(|served| (served.partition, served.committed));
            shared.monitor.ends().extend(ends);
        }
    }
    request(calls, |done| Call::Pause { time: POLL_INTERVAL, done }).await
}

async fn ask(calls: &WeakCallSender, question: Question) -> Option<Answer> {
    request(calls, |done| Call::Ask { question, done }).await?.ok()
}

/// Sends a call, and holds no strong sender while it waits for the reply.
async fn request<T>(
    calls: &WeakCallSender,
    call: impl FnOnce(oneshot::Sender<T>) -> Call,
) -> Option<T> {
    let (done, reply) = oneshot::channel();
    calls.upgrade()?.send(call(done)).ok()?;
    reply.await.ok()
}

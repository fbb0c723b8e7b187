//! Runs in which the members of a Kafka consumer group rebalance and commit offsets.
//!
//! The listeners are the real `waltz_kafka::Broker`, each on a host of its own. Besides the cluster's faults, listeners
//! and consumers are killed, consumers stall, and their requests are delayed. After the faults, a log is replaced
//! under its name. `oracle.rs` checks what the consumers are told. `readers/` is a second scenario, with fetches.

mod consumer;
mod listeners;
mod oracle;
pub(crate) mod readers;

use std::time::Duration;

use consumer::Consumer;
use listeners::Listeners;
use madsim::time::{sleep, timeout};
use oracle::Oracle;
use waltz_client::operator::{Log, LogSettings, OperatorRequest};
use waltz_client::{Address, Client, NoDatabase, Partitions};
use waltz_kafka::ErrorCode;
use waltz_kafka::group::{MemberName, Membership};

use crate::plan::{FaultKind, Plan};
use crate::workloads::{Stage, TIMEOUT, late_host, service_host};

const PARTITIONS: u32 = 4;
const CONSUMERS: usize = 3;
const PAUSE: Duration = Duration::from_millis(100);

/// Makes a plan one of these runs.
pub(crate) fn prepare(plan: &mut Plan) {
    plan.kafka = true;
    plan.shape.partitions = PARTITIONS;
    plan.services = plan.shape.nodes;
    // Drained nodes take no new log.
    plan.faults.remove(&FaultKind::Operate);
}

/// The address that a node advertises for its listener.
pub(crate) fn listener(plan: &Plan, node: u32) -> Option<Address> {
    (plan.kafka && node < plan.services).then(|| service_host(node))
}

/// Runs the group through the storm. Returns the number of acknowledged commits, and the violations.
pub(crate) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    if stage.plan.kafka_readers {
        return readers::perform(stage).await;
    }
    let mut random = stage.world.random();
    let listeners = Listeners::new(stage);
    let oracle = Oracle::default();
    let consumer = || Consumer::new(stage, &listeners, &oracle);
    let mut running: Vec<_> =
        (0..CONSUMERS).map(|_| madsim::task::spawn(consumer().run())).collect();
    let end = stage.world.now() + stage.plan.storm;
    while stage.world.now() < end {
        sleep(random.between(Duration::ZERO, 40 * PAUSE)).await;
        match random.bits() as usize % (2 * CONSUMERS) {
            index @ ..CONSUMERS => {
                std::mem::replace(&mut running[index], madsim::task::spawn(consumer().run()))
                    .abort()
            }
            _ => listeners.start((random.bits() % u64::from(stage.plan.services)) as u32),
        }
    }
    // If the storm does not end, the caller reports why.
    if stage.recovery.wait().await.is_none() {
        return oracle.finish();
    }
    // One member after the other dies, and the rest must take its partitions.
    while let Some(victim) = running.pop() {
        if timeout(TIMEOUT, oracle.until_all_advance()).await.is_err() {
            oracle.accuse(format!("{} consumers don't commit all partitions", running.len() + 1));
        }
        victim.abort();
    }
    let config = stage.client_config().partitions(Partitions::none());
    let tool = consumer();
    let replaced = stage.world.start(&late_host(), |host| async move {
        let client = Client::connect_on(host.runtime(), config, NoDatabase::newest()).await;
        replace_log(&client.expect("nobody gives up"), tool).await
    });
    match timeout(TIMEOUT, replaced).await {
        Ok(Ok([Ok(7), Err(ErrorCode::PolicyViolation), Ok(3)])) => {}
        seen => oracle.accuse(format!(
            "before a log is replaced, after it, and after a reset, a group gets {seen:?}"
        )),
    }
    oracle.finish()
}

/// Returns a group's offset after a commit, after the log was deleted and created again, and after a reset.
async fn replace_log(client: &Client, mut tool: Consumer) -> [Result<i64, ErrorCode>; 3] {
    const NAME: &str = "orders";
    let mut seen = [Ok(0); 3];
    let mut previous = None;
    for (step, commit) in [Some(7), None, Some(3)].into_iter().enumerate() {
        let replaced = previous.filter(|_| commit.is_none());
        previous = loop {
            let logs = client.logs().await.unwrap_or_default();
            let log = Log {
                name: NAME.to_owned(),
                partitions: 1,
                replicas: 1,
                settings: LogSettings::default(),
            };
            let request = match logs.first().map(|(id, _)| *id) {
                None => OperatorRequest::CreateLog { log },
                Some(id) if replaced == Some(id) => {
                    OperatorRequest::DeleteLog { name: log.name, id }
                }
                created => break created,
            };
            // The next look shows whether it worked.
            let _ = client.operate(request).await;
            sleep(PAUSE).await;
        };
        let outsider = Membership { generation: -1, member: MemberName::default() };
        while let Some(offset) = commit
            && tool.commit(outsider.clone(), NAME, vec![(0, offset)]).await.is_err()
        {
            sleep(PAUSE).await;
        }
        seen[step] = loop {
            match tool.offsets(NAME, vec![0]).await {
                answer @ (Ok(_) | Err(ErrorCode::PolicyViolation)) => {
                    break answer.map(|offsets| offsets[0]);
                }
                Err(_) => sleep(PAUSE).await,
            }
        };
    }
    seen
}

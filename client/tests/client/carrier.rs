//! Tests that carriers deliver between partitions exactly once, with competing carriers and with failures.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use waltz_client::errors::FeedError;
use waltz_client::legacy::{CarrierError, Delivery, Origin, Recipient};
use waltz_client::operator::{Log, LogId, LogSettings, OperatorRequest};
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    CallbackError, Client, Mark, PartitionId, Transaction, TransactionBuilder, TransactionId,
};

use crate::purses::{OPENING, Purses};

const HERE: PartitionId = PartitionId(0);
const THERE: PartitionId = PartitionId(1);

fn start(nodes: u32, partitions: u32) -> TestCluster {
    let config = TestClusterConfig { nodes, replicas: nodes, partitions, ..Default::default() };
    TestCluster::start_with(config).expect("there can be such a cluster")
}

async fn instance(cluster: &TestCluster) -> (Client, Purses) {
    let purses = Purses::default();
    (cluster.client(purses.clone()).await, purses)
}

/// Ends when it takes too long.
async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(300), what).await.expect("it ends")
}

#[tokio::test(start_paused = true)]
async fn each_thing_is_given_once_by_several_carriers_over_a_bad_network() {
    let cluster = start(3, 2);
    let instances = [instance(&cluster).await, instance(&cluster).await, instance(&cluster).await];
    let mut carriers = Vec::new();
    for (client, purses) in &instances {
        for from in [HERE, THERE] {
            let carrier = client.carrier(from, purses.clone());
            tokio::spawn(carrier.clone().run());
            carriers.push((from, carrier));
        }
    }
    cluster.set_failure_rate(0.1);
    cluster.set_latency(Duration::from_millis(2));
    let (client, purses) = &instances[0];
    let mut sent = BTreeMap::new();
    for n in 1..=20 {
        sent.insert(HERE, purses.send(client, HERE, THERE, n).await);
        sent.insert(THERE, purses.send(client, THERE, HERE, 2 * n).await);
        match n {
            5 => cluster.lose_appends(3),
            10 => cluster.drop_connections(),
            15 => cluster.restart().await,
            _ => {}
        }
    }
    for (from, carrier) in &carriers {
        soon(carrier.carried(sent[from])).await.expect("it goes on");
        assert_eq!(carrier.progress().stuck, None);
    }
    for (client, purses) in &instances {
        soon(client.flush()).await.expect("all is applied");
        assert_eq!((purses.cents(HERE), purses.cents(THERE)), (OPENING + 210, OPENING - 210));
    }
}

#[tokio::test(start_paused = true)]
async fn partitions_that_are_added_later_get_their_carriers() {
    let cluster = start(1, 2);
    let (client, purses) = instance(&cluster).await;
    let carriers = client.carriers(purses.clone()).registered("purses");
    let running = tokio::spawn(carriers.clone().run());
    let sent = purses.send(&client, THERE, HERE, 5).await;
    soon(carriers.all()[1].carried(sent)).await.expect("it goes on");

    client.operate(OperatorRequest::AddPartitions { partitions: 3 }).await.expect("it is done");
    soon(async {
        while client.mounted().len() < 3 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    let sent = purses.send(&client, PartitionId(2), HERE, 7).await;
    soon(carriers.all()[2].carried(sent)).await.expect("it goes on");
    assert_eq!(purses.cents(HERE), OPENING + 12);

    client.close().await;
    assert_eq!(soon(running).await.expect("no panic").1, CarrierError::Closed);
}

#[tokio::test(start_paused = true)]
async fn a_new_carrier_goes_on_where_the_state_says() {
    let cluster = start(1, 2);
    let (client, purses) = instance(&cluster).await;
    let carrier = client.carrier(HERE, purses.clone());
    let running = tokio::spawn(carrier.clone().run());
    for _ in 0..50 {
        let sent = purses.send(&client, HERE, THERE, 1).await;
        soon(carrier.carried(sent)).await.expect("it goes on");
    }
    running.abort();
    let sent = purses.send(&client, HERE, THERE, 7).await;
    assert_eq!(carrier.behind().await, Ok(1));

    // An instance that knows nothing but what the log says.
    let (client, purses) = instance(&cluster).await;
    client.flush().await.expect("all is applied");
    let carrier = client.carrier(HERE, purses.clone());
    tokio::spawn(carrier.clone().run());
    soon(carrier.carried(sent)).await.expect("it goes on");
    assert_eq!((purses.cents(HERE), purses.cents(THERE)), (OPENING - 57, OPENING + 57));
    assert_eq!(
        purses.0.looked_at.load(Ordering::Relaxed),
        2,
        "the last that was given, and the next"
    );
    assert_eq!(carrier.behind().await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn what_is_refused_is_carried_back() {
    let cluster = start(1, 2);
    let (client, purses) = instance(&cluster).await;
    purses.0.closed.store(true, Ordering::Relaxed);
    let [there, back] = [HERE, THERE].map(|from| client.carrier(from, purses.clone()));
    let sent = purses.send(&client, HERE, THERE, 100).await;
    tokio::spawn(there.clone().run());
    soon(there.carried(sent)).await.expect("it goes on");
    assert_eq!((purses.cents(HERE), purses.cents(THERE)), (OPENING - 100, OPENING));
    tokio::spawn(back.clone().run());
    soon(back.carried(Mark::at(TransactionId(0)))).await.expect("it goes on");
    assert_eq!((purses.cents(HERE), purses.cents(THERE)), (OPENING, OPENING));
}

#[tokio::test(start_paused = true)]
async fn a_carrier_says_what_it_is_stuck_on_and_goes_on_once_it_can() {
    let cluster = start(1, 2);
    let (client, purses) = instance(&cluster).await;
    purses.0.broken.store(true, Ordering::Relaxed);
    let carrier = client.carrier(HERE, purses.clone());
    tokio::spawn(carrier.clone().run());
    purses.send(&client, HERE, THERE, 5).await;
    let sent = purses.send(&client, HERE, THERE, 6).await;
    let stuck = async {
        loop {
            tokio::time::sleep(Duration::from_millis(50)).await;
            if let Some(stuck) = carrier.progress().stuck.filter(|stuck| stuck.attempts > 3) {
                break stuck;
            }
        }
    };
    let stuck = soon(stuck).await;
    assert_eq!(stuck.transaction, Some(TransactionId(0)));
    assert!(
        stuck.reason.contains("partition p1") && stuck.reason.contains("nobody can tell"),
        "{stuck:?}"
    );
    assert_eq!(carrier.behind().await, Ok(2));
    assert_eq!(purses.cents(THERE), OPENING);

    purses.0.broken.store(false, Ordering::Relaxed);
    soon(carrier.carried(sent)).await.expect("it goes on");
    assert_eq!(carrier.progress().stuck, None);
    assert_eq!((purses.cents(THERE), carrier.behind().await), (OPENING + 11, Ok(0)));
}

#[tokio::test(start_paused = true)]
async fn an_application_that_does_not_store_what_it_received_ends_the_carrier() {
    let cluster = start(1, 2);
    let (client, purses) = instance(&cluster).await;
    purses.0.forgets.store(true, Ordering::Relaxed);
    purses.send(&client, HERE, THERE, 5).await;
    purses.send(&client, HERE, THERE, 6).await;
    let error = soon(client.carrier(HERE, purses.clone()).run()).await;
    let CarrierError::Forgotten { at: THERE, id: TransactionId(0), origin } = error else {
        panic!("it ended otherwise: {error}");
    };
    assert_eq!((origin.partition, origin.id), (HERE, TransactionId(0)));
    assert_eq!(purses.cents(THERE), OPENING + 5, "the second one was not carried");

    client.clone().close().await;
    let carrier = client.carrier(HERE, purses);
    assert_eq!(soon(carrier.clone().run()).await, CarrierError::Closed);
    let beyond = Mark::at(TransactionId(7));
    assert_eq!(carrier.carried(beyond).await, Err(CarrierError::Closed), "nobody waits for ever");
}

#[tokio::test(start_paused = true)]
async fn a_registered_carrier_is_shown_as_a_consumer_and_goes_on_behind_what_was_trimmed() {
    let cluster = start(1, 2);
    let (client, purses) = instance(&cluster).await;
    // Nothing of this is for another partition, so no state says how far a carrier was.
    for _ in 0..5 {
        purses.send(&client, HERE, HERE, 1).await;
    }
    let nothing = Purses::default();
    let carrier = client.carrier(HERE, Passing(nothing.clone())).registered("purses");
    let running = tokio::spawn(carrier.clone().run());
    let end = client.end_of(HERE).await.expect("it is served");
    let known = async {
        while client.consumer_marks("purses").await.expect("it answers").mark(HERE) != end {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    soon(known).await;
    running.abort();

    client
        .operate(OperatorRequest::Trim { partition: HERE, start: end })
        .await
        .expect("it is trimmed");
    let unregistered = soon(client.carrier(HERE, Passing(nothing.clone())).run()).await;
    assert!(
        matches!(unregistered, CarrierError::Feed(FeedError::Trimmed { .. })),
        "{unregistered}"
    );
    let carrier = client.carrier(HERE, Passing(nothing)).registered("purses");
    tokio::spawn(carrier.clone().run());
    let sent = purses.send(&client, HERE, HERE, 1).await;
    soon(carrier.carried(sent)).await.expect("it goes on");
}

/// Wants nothing.
struct Passing(Purses);

impl Recipient for Passing {
    fn concerns(&self, _: &Transaction) -> bool {
        false
    }

    async fn destinations(
        &self,
        _: &Transaction,
        _: u32,
    ) -> Result<Vec<PartitionId>, CallbackError> {
        unreachable!("nothing concerns it")
    }

    async fn last_received(
        &self,
        at: PartitionId,
        from: PartitionId,
    ) -> Result<Option<Origin>, CallbackError> {
        self.0.last_received(at, from).await
    }

    async fn receive(&self, _: &Delivery, _: &mut TransactionBuilder) -> Result<(), CallbackError> {
        unreachable!("nothing concerns it")
    }
}

/// Makes a log that another one sends to.
async fn create(operator: &Client, name: &str) {
    let settings = LogSettings::default();
    let log = Log { name: name.to_owned(), partitions: 2, replicas: 1, settings };
    operator.operate(OperatorRequest::CreateLog { log }).await.expect("it is made");
}

#[tokio::test(start_paused = true)]
async fn one_log_gives_what_another_one_has_sent_and_takes_no_new_log_for_it() {
    let cluster = start(1, 2);
    let (client, purses) = instance(&cluster).await;
    create(&client, "payments").await;
    let payers = Purses::default();
    let config = cluster.client_config().log("payments");
    let payments =
        cluster.connect(config.clone(), payers.clone()).await.expect("there is such a log");
    let carrier = client.log("payments").carrier(HERE, purses.clone());
    let running = tokio::spawn(carrier.clone().run());
    let sent = payers.send(&payments, HERE, THERE, 70).await;
    soon(carrier.carried(sent)).await.expect("it goes on");
    assert_eq!((payers.cents(HERE), payers.cents(THERE)), (OPENING - 70, OPENING));
    assert_eq!((purses.cents(HERE), purses.cents(THERE)), (OPENING, OPENING + 70));
    assert_eq!(carrier.behind().await, Ok(0));
    running.abort();

    payments.close().await;
    let delete = OperatorRequest::DeleteLog { name: "payments".to_owned(), id: LogId(1) };
    client.operate(delete).await.expect("it is deleted");
    // Its name is kept back for 5 s.
    tokio::time::sleep(Duration::from_secs(6)).await;
    create(&client, "payments").await;
    let payers = Purses::default();
    let payments = cluster.connect(config, payers.clone()).await.expect("there is such a log");
    payers.send(&payments, HERE, THERE, 1).await;
    payers.send(&payments, HERE, THERE, 1).await;
    let error = soon(client.log("payments").carrier(HERE, purses.clone()).run()).await;
    assert!(matches!(error, CarrierError::Feed(FeedError::OtherLog { .. })), "{error}");
    assert_eq!(purses.cents(THERE), OPENING + 70);
}

//! Tests ten services while nodes are killed. Each writes its own log and also reads the next service's. Every database
//! must equal a replay of its log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use waltz_client::operator::{Log, LogSettings, OperateError, OperatorRefusal, OperatorRequest};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, ClientConfig, FeedOptions, Mark, Marks,
    NoDatabase, PartitionId, Partitions, Transaction, TransactionId,
};
use waltz_core::text::duration::parse_duration;

use super::load;

const SERVICES: usize = 10;
const PARTITIONS: u32 = 2;
const TIMEOUT: Duration = Duration::from_secs(60);

/// What a service has applied.
type Records = BTreeMap<(PartitionId, TransactionId), String>;

#[derive(Clone, Default)]
struct Database(Arc<Mutex<Records>>);

impl Database {
    fn records(&self) -> Records {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    async fn apply(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let text = String::from_utf8(transaction.bytes().await?.to_vec())?;
        let place = (transaction.partition(), transaction.id());
        let mut records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        assert_eq!(records.insert(place, text), None, "{place:?} is applied once");
        Ok(())
    }
}

impl ClientCallbacks for Database {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        let records = self.records();
        let last = records.keys().rev().find(|(of, _)| *of == partition);
        Ok(last.map_or(Mark::NONE, |(_, id)| Mark::at(*id)))
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.apply(transaction).await
    }
}

/// How long nodes are killed, one after the other. `WALTZ_STORM=10m` chooses another time.
pub(crate) fn storm() -> Duration {
    parse_duration(&std::env::var("WALTZ_STORM").unwrap_or("10s".to_owned())).unwrap()
}

fn name(service: usize) -> String {
    format!("service-{}", service % SERVICES)
}

/// Reads another service's log from where `marks` are to what is committed now.
async fn follow(client: &Client, log: &str, marks: Marks, database: &Database) -> Marks {
    let mut feed = client.log(log).feed_all(marks, FeedOptions::new().until_now());
    while let Some(transaction) = feed.next().await {
        database.apply(&transaction.unwrap()).await.unwrap();
    }
    feed.marks()
}

/// Appends and reads until the storm is over; what the service has of its neighbour's log.
async fn serve(service: usize, client: Client, until: Instant) -> Database {
    let others = Database::default();
    let mut marks = Marks::default();
    for number in 0.. {
        if Instant::now() >= until {
            break;
        }
        let append = AppendRequest::new(format!("{} {number}", name(service)));
        // What is lost with a server is lost; the log says what is not.
        drop(client.append(PartitionId(number % PARTITIONS), append).await);
        if number % 50 == 0 {
            marks = follow(&client, &name(service + 1), marks, &others).await;
        }
    }
    others
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_services_keep_their_logs_apart_while_nodes_are_killed() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = load::start(directory.path(), 3, 1).await;
    let config = ClientConfig::new(cluster.addresses()).request_timeout(TIMEOUT);
    let config = config.mount_timeout(TIMEOUT);
    let operator = config.clone().partitions(Partitions::none());
    let operator = Client::connect(operator, NoDatabase::newest()).await.unwrap();
    for name in (0..SERVICES).map(name) {
        let settings = LogSettings::default();
        let log = Log { name, partitions: PARTITIONS, replicas: 3, settings };
        let request = OperatorRequest::CreateLog { log };
        // The node that is asked may not have heard of the cluster yet.
        while let Err(error) = operator.operate(request.clone()).await {
            assert_eq!(error, OperateError::Refused(OperatorRefusal::NoCluster));
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    let mut services = Vec::new();
    for service in 0..SERVICES {
        let database = Database::default();
        let client = Client::connect(config.clone().log(name(service)), database.clone()).await;
        services.push((client.unwrap(), database));
    }
    let until = Instant::now() + storm();
    let serving = services.iter().enumerate();
    let serving = serving.map(|(one, (client, _))| tokio::spawn(serve(one, client.clone(), until)));
    let serving: Vec<_> = serving.collect();
    for node in (0..3).cycle() {
        if Instant::now() >= until {
            break;
        }
        cluster.kill(node).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.restart(node).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let mut neighbours = Vec::new();
    for service in serving {
        neighbours.push(service.await.unwrap());
    }
    let mut replays = Vec::new();
    for (service, (client, own)) in services.iter().enumerate() {
        client.flush().await.unwrap();
        let replay = Database::default();
        follow(&operator, &name(service), Marks::default(), &replay).await;
        let replay = replay.records();
        let is_own = |text: &String| text.starts_with(&format!("{} ", name(service)));
        assert!(replay.values().all(is_own), "{} has records of others", name(service));
        assert!(replay.len() > 50, "{} has {} records", name(service), replay.len());
        assert_eq!(own.records(), replay, "{}", name(service));
        replays.push(replay);
    }
    for (service, others) in neighbours.iter().enumerate() {
        let read = others.records();
        let whole = &replays[(service + 1) % SERVICES];
        assert!(!read.is_empty() && read.iter().all(|(at, text)| whole.get(at) == Some(text)));
    }
    cluster.stop(TIMEOUT).await.unwrap();
}

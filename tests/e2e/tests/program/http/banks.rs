//! Runs the banks of `examples/http` on three nodes that are killed meanwhile, and compares their balances
//! with the log.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use waltz_bench::cluster::{ClusterPlan, LocalCluster};
use waltz_client::{Client, ClientConfig, FeedOptions, Mark, NoDatabase, PartitionId};

use crate::support::WALTZ;

const ACCOUNTS: usize = 10;
const TRANSFERS: &str = "150";

fn example(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../..", "examples", "http", name].iter().collect()
}

/// Begins to run a bank; says which package is missing if its language is.
fn start(language: &str, package: &str, arguments: &[&str], nodes: &[String]) -> Child {
    let child = Command::new(language)
        .args(arguments)
        .args(nodes)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    child.unwrap_or_else(|error| {
        panic!(
            "could not start {language}: {error}; this test needs it (Debian's package {package})"
        )
    })
}

/// The balances that a bank says it has after a transaction.
fn told(child: Child, name: &str) -> (u64, Vec<i64>) {
    let output = child.wait_with_output().expect("it ends");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name} failed: {error}\n{text}");
    let last = text.lines().last().and_then(|line| line.strip_prefix("balances after "));
    let (mark, balances) = last.and_then(|line| line.split_once(": ")).expect(&text);
    let balances = balances.split(' ').map(|cents| cents.parse().unwrap()).collect();
    (mark.parse().unwrap(), balances)
}

/// The balances after each transaction, as the native client reads the log.
async fn balances(addresses: Vec<String>) -> BTreeMap<u64, Vec<i64>> {
    let client = Client::connect(ClientConfig::new(addresses), NoDatabase::newest()).await.unwrap();
    let all = FeedOptions::new().until_now();
    let mut feed = client.feed_with(PartitionId(0), Mark::NONE, all);
    let mut balances = vec![0; ACCOUNTS];
    let mut after = BTreeMap::new();
    while let Some(transaction) = feed.next().await {
        let transaction = transaction.unwrap();
        let data = transaction.bytes().await.unwrap();
        let entry = std::str::from_utf8(&data).unwrap();
        let (kind, numbers) = entry.split_once(' ').unwrap();
        let numbers: Vec<i64> = numbers.split(' ').map(|number| number.parse().unwrap()).collect();
        match (kind, &numbers[..]) {
            ("open", [account, cents]) => {
                assert_eq!(balances[*account as usize], 0, "account {account} is opened once");
                balances[*account as usize] = *cents;
            }
            ("transfer", [payer, receiver, cents]) => {
                balances[*payer as usize] -= cents;
                balances[*receiver as usize] += cents;
                assert!(balances[*payer as usize] >= 0, "{entry} at {}", transaction.id());
            }
            _ => panic!("{entry:?} is no entry of a bank"),
        }
        after.insert(transaction.id().0, balances.clone());
    }
    after
}

#[tokio::test(flavor = "multi_thread")]
async fn banks_in_python_and_java_agree_with_the_log_while_nodes_are_killed() {
    let directory = tempfile::tempdir().unwrap();
    let plan =
        ClusterPlan { partitions: 1, http: true, ..ClusterPlan::new(WALTZ, directory.path()) };
    let mut cluster = LocalCluster::start(&plan).await.unwrap();
    let nodes = cluster.http();
    let python = example("bank.py");
    let java = example("Bank.java");
    let python = [python.to_str().unwrap(), "--transfers", TRANSFERS];
    let java = [java.to_str().unwrap(), TRANSFERS];
    let mut banks = vec![
        ("a bank in Python", start("python3", "python3", &python, &nodes)),
        ("another one", start("python3", "python3", &python, &nodes)),
        ("the bank in Java", start("java", "default-jdk-headless", &java, &nodes)),
    ];
    let mut kills = 0;
    while banks.iter_mut().any(|(_, bank)| bank.try_wait().unwrap().is_none()) {
        let victim = kills % cluster.len();
        cluster.kill(victim).await.unwrap();
        tokio::time::sleep(Duration::from_millis(300)).await;
        cluster.restart(victim).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        kills += 1;
    }
    assert!(kills > 0);
    let after = balances(cluster.addresses()).await;
    let last = after.last_key_value().expect("there are transactions").1;
    assert_eq!(last.iter().sum::<i64>(), 10_000 * ACCOUNTS as i64, "money is conserved");
    for (name, bank) in banks {
        let (mark, balances) = told(bank, name);
        assert_eq!(balances, after[&mark], "{name} after transaction {mark}");
    }
}

#[test]
fn the_page_shows_the_banks_as_they_are() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let page = std::fs::read_to_string(root.join("docs/http.md")).unwrap();
    let mut excerpts = 0;
    for shown in page.split("\n<!-- ").skip(1) {
        let (file, rest) = shown.split_once(" -->\n```").expect("a block follows");
        let (_, excerpt) = rest.split_once('\n').unwrap();
        let excerpt = excerpt.split("```").next().unwrap();
        let program = std::fs::read_to_string(root.join(file)).expect(file);
        assert!(program.contains(excerpt), "{file} does not have this any more:\n{excerpt}");
        excerpts += 1;
    }
    assert_eq!(excerpts, 2);
}

//! Tests what an operator sees of stalled services, overdue timers and the history of a key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use serde_json::Value;
use waltz_client::workers::{Timer, WorkerOptions, WorkerStart, message};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, ClientConfig, Mark, NoDatabase,
    PartitionId, PartitionLocalLock, Transaction,
};

use crate::health::{self, HEALTH};
use crate::http::asking::get;
use crate::support::{Node, assert_fails, json_lines, stdout, wait_until, waltz};

const FIRST: PartitionId = PartitionId(0);
const HOUR: Duration = Duration::from_secs(3600);
const ERROR: &str = "no column for <img src=x> of ada@example.com\n\x1b[2J";
/// [`ERROR`] as commands and the console show it.
pub(crate) const SHOWN_ERROR: &str = r"no column for <img src=x> of ada@example.com\n\u{1b}[2J";

/// Fails to apply the event `refunded` until its flag is set.
struct Brittle(Arc<AtomicBool>);

impl ClientCallbacks for Brittle {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let fails = transaction.event() == Some("refunded") && !self.0.load(Ordering::Relaxed);
        if fails { Err(ERROR.into()) } else { Ok(()) }
    }
}

/// Returns a service's client, and the flag that repairs the service.
pub(crate) async fn brittle_service(config: ClientConfig, name: &str) -> (Client, Arc<AtomicBool>) {
    let is_repaired = Arc::<AtomicBool>::default();
    let client = Client::connect(config, Brittle(is_repaired.clone())).await.unwrap();
    client.set_service_name(name);
    (client, is_repaired)
}

pub(crate) async fn connect(config: ClientConfig) -> Client {
    Client::connect(config, NoDatabase::newest()).await.unwrap()
}

fn event(name: &str, order: u64) -> AppendRequest {
    AppendRequest::new(format!(r#"{{"order": {order}}}"#)).event(name)
}

fn charge_options() -> WorkerOptions {
    let backoff = Duration::from_millis(1);
    WorkerOptions::new("charge")
        .event("ordered")
        .start(WorkerStart::Beginning)
        .key("order")
        .attempts(2)
        .backoff(backoff)
        .lease(HOUR)
}

/// Places order 17 with a timer, and fails its payment twice, which parks the job.
pub(crate) async fn fail_payment(client: &Client) {
    let order = event("ordered", 17).append_lock(PartitionLocalLock::new("order", 17));
    let expiry = Timer::new("expire", "cart-5").after(HOUR, "");
    client.append(FIRST, order.followed_by(expiry)).await.unwrap();
    let worker = client.worker(charge_options()).await.unwrap();
    for error in ["the provider timed out", "card declined <img src=x>"] {
        worker.next().await.unwrap().fail(error).await.unwrap();
    }
    worker.close().await;
}

#[track_caller]
fn assert_entries(timeline: &Value, expected: &[&str]) {
    let mut entries = timeline["entries"].as_array().unwrap().clone();
    // On a slow machine, an attempt may last long enough to be recorded as running.
    entries.retain(|entry| !entry["text"].as_str().unwrap().ends_with("is running"));
    assert_eq!(entries.len(), expected.len(), "{timeline:#}");
    for (entry, expected) in entries.iter().zip(expected) {
        assert!(entry["text"].as_str().unwrap().contains(expected), "{expected}: {timeline:#}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_has_the_events_timers_messages_and_attempts_of_one_key() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=2"]);
    let client = connect(ClientConfig::new([&node.address])).await;
    let http = node.http.as_deref().unwrap();
    let history =
        |subject, flag| json_lines(&node.run(["history", subject, flag, "--json"])).remove(0);
    fail_payment(&client).await;
    let printed = stdout(&node.run(["history", "order=17"]));
    assert!(printed.contains("the job was parked: card declined"), "{printed}");
    let unfinished = &history("0/0", "--limit=9")["unfinished"];
    assert_eq!([&unfinished[0]["state"], &unfinished[1]["state"]], ["parked", "scheduled"]);

    stdout(&node.run(["worker", "retry", "charge", "0/0"]));
    let charge = client.worker(charge_options()).await.unwrap();
    let result = AppendRequest::new("receipt")
        .event("paid")
        .followed_by(Timer::new("expire", "cart-5").cancel())
        .followed_by(message("ship", PartitionId(1), "parcel", ""));
    charge.next().await.unwrap().complete(Some(result)).await.unwrap();
    let ship = client.worker(WorkerOptions::new("ship").lease(HOUR)).await.unwrap();
    ship.next().await.unwrap().complete(None).await.unwrap();
    client
        .append(PartitionId(1), event("rated", 17).followed_by(event("rated", 170)))
        .await
        .unwrap();

    let expected = [
        "event ordered",
        "timer cart-5 for worker expire was set",
        "attempt 1 at job 0/0 failed, with a retry",
        "attempt 2 at job 0/0 failed, and the job was parked",
        "an operator retried",
        "attempt 1 at job 0/0 succeeded",
        "event paid",
        "timer cart-5 for worker expire was cancelled",
        "message parcel for worker ship was sent to partition 1",
        "message parcel for worker ship arrived",
        "worker ship: attempt 1",
        "event rated",
    ];
    let whole = history("order=17", "--limit=9");
    assert_entries(&whole, &expected);
    assert_eq!([&whole["notes"][0], &whole["unfinished"][0]], [&Value::Null; 2]);
    assert_eq!(get(http, "/v1/history?subject=order:17").of_status(200), whole);

    // Each limit that hides something says so.
    let by_lock = history("order=17", "--scan=0");
    assert_entries(&by_lock, &expected[..11]);
    assert!(by_lock["notes"].to_string().contains("only by their locks"), "{by_lock}");
    let newest = history("order=17", "--limit=1");
    assert_entries(&newest, &expected[11..]);
    assert!(newest["notes"].to_string().contains("only the newest 1"), "{newest}");
    assert_fails(&node.run(["history", "17"]), 2, "write NAME=KEY");
    get(http, "/v1/history?subject=0/9999").of_status(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn stalls_and_overdue_timers_are_shown_within_the_rights_of_each_token() {
    let data = tempfile::tempdir().unwrap();
    let [admin, reader, outsider] = [
        waltz(["token", "admin", "--json"]),
        waltz(["token", "reader", "--log=orders", "--json"]),
        waltz(["token", "writer", "--log=default", "--json"]),
    ]
    .map(|made| json_lines(&made).remove(0));
    let tokens = data.path().join("tokens");
    let own = data.path().join("token");
    std::fs::write(
        &tokens,
        [&admin, &reader, &outsider].map(|made| made["line"].as_str().unwrap()).join("\n"),
    )
    .unwrap();
    let node = Node::start(
        &data.path().join("node"),
        &[HEALTH, &format!("--tokens={}", tokens.display())],
    );
    let token_flag = |made: &Value| {
        std::fs::write(&own, made["token"].as_str().unwrap()).unwrap();
        format!("--token-file={}", own.display())
    };
    let status = |made, log| stdout(&node.run(["status", "--log", log, &token_flag(made)]));
    let config = |made: &Value| {
        ClientConfig::new([&node.address]).log("orders").token(made["token"].as_str().unwrap())
    };
    stdout(&node.run(["admin", "log", "create", "orders", "--partitions=1", &token_flag(&admin)]));

    let writer = connect(config(&admin)).await;
    writer
        .append(FIRST, Timer::new("expire", "17").at(SystemTime::now() - HOUR, ""))
        .await
        .unwrap();
    writer.append(FIRST, event("refunded", 17)).await.unwrap();
    let (_service, is_repaired) = brittle_service(config(&reader), "billing").await;
    wait_until(|| status(&admin, "orders").contains(SHOWN_ERROR), "the admin sees the error");
    let seen = status(&reader, "orders");
    assert!(
        seen.contains("service billing is stalled at transaction 1 of") && !seen.contains("ada@"),
        "{seen}"
    );
    assert!(!status(&outsider, "default").contains("billing"));

    let metrics = health::wait_for(&node, "/metrics", |_, body| {
        health::total(body, "waltz_worker_overdue_seconds") >= HOUR.as_secs_f64()
    });
    let labels = r#"name="orders/0",application="billing",transaction="1",cause="failing""#;
    assert!(metrics.contains(labels) && !metrics.contains("ada@"), "{metrics}");

    is_repaired.store(true, Ordering::Relaxed);
    wait_until(|| !status(&admin, "orders").contains("billing"), "the report is withdrawn");
}

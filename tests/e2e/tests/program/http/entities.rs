//! Reads, changes and repairs entities over HTTP, beside a program that has their code. `roles.rs` covers access.

use std::process::Stdio;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use waltz_client::workers::Timer;
use waltz_client::{Client, ClientConfig, NoDatabase};

use super::asking::{Answer, ask, get};
use crate::entities::Counter;
use crate::support::Node;

const JSON: (&str, &str) = ("Content-Type", "application/json");
const NEW: (&str, &str) = ("If-None-Match", "*");

/// A program with the code of the type `counter`.
struct Application {
    client: Client,
    partitions: u32,
    runtime: Runtime,
}

impl Application {
    fn connect(config: ClientConfig, partitions: u32) -> Self {
        let runtime = Runtime::new().unwrap();
        let client = runtime.block_on(Client::connect(config, NoDatabase::newest())).unwrap();
        Self { client, partitions, runtime }
    }

    fn add(&self, key: &str, change: i64) {
        self.runtime.block_on(async {
            let counters = self.client.entities::<Counter>(self.partitions);
            counters.decide(key, move |_| Ok::<_, ()>((vec![change], ()))).await.unwrap();
        });
    }

    fn count(&self, key: &str) -> i64 {
        self.runtime.block_on(async {
            let counters = self.client.entities::<Counter>(self.partitions);
            counters.read(key, |counter| counter.0).await.unwrap()
        })
    }
}

/// Gives the counter `a`, which the examples of `openapi.json` name, its first change.
pub(super) fn create_counter(config: ClientConfig) {
    Application::connect(config, 1).add("a", 5);
}

/// A node on which the counter `a` is 5.
struct Site {
    application: Application,
    address: String,
    node: Node,
    _data: tempfile::TempDir,
}

impl Site {
    fn start(partitions: u32) -> Self {
        Self::start_in(&[], partitions)
    }

    fn start_in(variables: &[(String, String)], partitions: u32) -> Self {
        let data = tempfile::tempdir().unwrap();
        let flags = ["--http=0", &format!("--partitions={partitions}")];
        let node = Node::start_in(variables, data.path(), &flags, Stdio::null());
        let application =
            Application::connect(ClientConfig::new([node.address.as_str()]), partitions);
        application.add("a", 5);
        Self { application, address: node.http.clone().unwrap(), node, _data: data }
    }

    fn read(&self, key: &str, query: &str, headers: &[(&str, &str)]) -> Answer {
        let request = format!("GET /v1/entities/changes?{}&{query}", counter(key));
        ask(&self.address, &request, headers, b"")
    }

    fn etag(&self, key: &str) -> String {
        self.read(key, "", &[]).headers["etag"].clone()
    }

    fn version(&self, key: &str) -> String {
        self.etag(key).replace('"', "")
    }

    fn post(&self, route: &str, headers: &[(&str, &str)], body: impl ToString) -> Answer {
        let request = format!("POST /v1/entities/{route}");
        ask(&self.address, &request, &[headers, &[JSON]].concat(), body.to_string().as_bytes())
    }

    fn append(&self, key: &str, headers: &[(&str, &str)], body: impl ToString) -> Answer {
        self.post(&format!("changes?{}", counter(key)), headers, body)
    }

    fn repair(&self, key: &str, etag: &str, id: &Value, changes: &[i64]) -> Answer {
        let body = json!({"replaces": id, "changes": changes, "reason": "a typo"});
        self.post(&format!("repairs?{}", counter(key)), &[("If-Match", etag)], body)
    }

    /// The items in the field `list` of all pages. `between` runs after each page.
    fn all_pages(&self, path: &str, list: &str, between: impl Fn()) -> Vec<Value> {
        let mut items = Vec::new();
        let mut cursor = String::new();
        loop {
            let page = get(&self.address, &format!("{path}{cursor}")).of_status(200);
            items.extend(page[list].as_array().unwrap().iter().cloned());
            between();
            let Some(next) = page["next"].as_str() else { return items };
            cursor = format!("&cursor={}", utf8_percent_encode(next, NON_ALPHANUMERIC));
        }
    }
}

fn counter(key: &str) -> String {
    format!("kind=counter&key={}", utf8_percent_encode(key, NON_ALPHANUMERIC))
}

fn write(key: &str, version: &str, changes: &[i64]) -> Value {
    json!({"kind": "counter", "key": key, "version": version, "changes": changes})
}

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, reason: &str) {
    let error = answer.of_status(status)["error"].to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn a_write_needs_the_current_version() {
    let site = Site::start(1);
    let body = json!({"changes": [1, 2]});
    let first = site.read("a", "", &[]);
    let old = first.headers["etag"].as_str();
    assert_eq!(old, format!("\"{}\"", first.json()["entries"][0]["id"]));
    assert_eq!(site.read("a", "", &[("If-None-Match", old)]).status, 304);
    assert_eq!(site.read("a", "", &[("If-None-Match", &format!("\"x\", W/{old}"))]).status, 304);

    site.append("a", &[], &body).of_status(428);
    site.append("a", &[("If-Match", "*")], &body).of_status(428);
    site.append("a", &[NEW], &body).of_status(412);
    let appended = site.append("a", &[("If-Match", old)], &body);
    let version = appended.of_status(201)["version"].clone();
    assert_eq!(appended.headers["etag"], site.etag("a"));
    let stale = site.append("a", &[("If-Match", old)], &body).of_status(412);
    assert_eq!(stale["stale"], json!({"kind": "counter", "key": "a", "version": version}));
    site.read("a", "", &[("If-None-Match", old)]).of_status(200);
    site.read("a", "", &[("If-Match", old)]).of_status(412);
    assert_eq!(site.application.count("a"), 8);

    assert_eq!(site.etag("b"), "\"none\"");
    site.append("b", &[NEW], &body).of_status(201);
    let read = site.etag("b");
    site.application.add("b", 10);
    site.append("b", &[("If-Match", &read)], &body).of_status(412);
    assert_eq!(site.application.count("b"), 13);
}

#[test]
fn a_proxy_may_weaken_the_etag_and_an_editor_may_add_a_byte_order_mark() {
    let site = Site::start(1);
    let weak = format!("W/{}", site.etag("a"));
    site.append("a", &[("If-Match", &weak)], "\u{feff}{\"changes\": [1]}").of_status(201);
    site.append("a", &[("If-Match", &weak)], json!({"changes": [1]})).of_status(412);
    assert_eq!(site.application.count("a"), 6);
}

#[test]
fn a_write_over_the_rate_limit_names_that_limit() {
    let limited = [("WALTZ_LIMITS__LOG_RATES".to_owned(), "default=10K".to_owned())];
    let site = Site::start_in(&limited, 1);
    let body = json!({"changes": ["x".repeat(200_000)]});
    let mut answers = (0..10).map(|key| site.append(&key.to_string(), &[NEW], &body));
    assert_refused(&answers.find(|answer| answer.status != 201).unwrap(), 429, "rate");
}

#[test]
fn a_decision_changes_all_of_its_entities_or_none() {
    let site = Site::start(1);
    let decide = |entities: &[Value]| {
        site.post("decisions", &[], json!({"entities": entities, "request": null}))
    };
    let a = site.version("a");
    let refused = decide(&[write("b", "none", &[2]), write("a", "none", &[-2])]).of_status(409);
    assert_eq!(refused["stale"], json!({"kind": "counter", "key": "a", "version": a}));
    decide(&[json!({"kind": "counter", "key": "b", "changes": [2]})]).of_status(428);

    let transfer = [write("a", &a, &[-2]), write("b", "none", &[2]), write("c", "none", &[])];
    let versions = decide(&transfer).of_status(201)["versions"].clone();
    assert_eq!(versions, json!([site.version("a"), site.version("b"), "none"]));
    assert_eq!(["a", "b"].map(|key| site.application.count(key)), [3, 2]);
    let entry = site.read("b", "", &[]).of_status(200)["entries"][0].clone();
    assert_eq!(entry["changes"], json!([2]));
    assert!(entry["others"].as_array().unwrap().contains(&json!({"kind": "counter", "key": "a"})));

    // An entity without changes is a condition.
    decide(&[write("c", "none", &[1]), write("a", &a, &[])]).of_status(409);
    assert_eq!(site.application.count("c"), 0);
}

#[test]
fn a_repair_between_a_read_and_a_write_makes_the_version_stale() {
    let site = Site::start(1);
    site.application.add("a", 100);
    let read = site.etag("a");
    let version = site.version("a");
    let id = site.read("a", "", &[]).json()["entries"][0]["id"].clone();
    site.repair("a", "\"none\"", &id, &[1]).of_status(412);
    site.repair("a", &read, &json!(0), &[1]).of_status(404);
    let repaired = site.repair("a", &read, &id, &[1, 2]).of_status(201);

    site.append("a", &[("If-Match", &read)], json!({"changes": [-105]})).of_status(412);
    site.post("decisions", &[], json!({"entities": [write("a", &version, &[-105])]}))
        .of_status(409);
    site.read("a", &format!("after={version}"), &[]).of_status(409);
    let page = site.read("a", "", &[]).of_status(200);
    assert_eq!(page["version"], repaired["version"]);
    let [first, second] = &page["entries"].as_array().unwrap()[..] else { panic!("{page}") };
    assert_eq!((&first["id"], &first["changes"]), (&id, &json!([1, 2])));
    assert_eq!(first["repair"]["id"].to_string(), site.version("a"));
    assert_eq!(first["repair"]["reason"], "a typo");
    assert_eq!(first["repair"]["replaced"], json!(["5"]));
    assert_eq!((&second["changes"], &second["repair"]), (&json!([100]), &Value::Null));
    site.append("a", &[("If-Match", &site.etag("a"))], json!({"changes": [-3]})).of_status(201);
    assert_eq!(site.application.count("a"), 100);
}

#[test]
fn a_repeated_name_gets_the_first_answer() {
    let site = Site::start(1);
    let old = site.etag("a");
    let keyed = |etag: &str, change: i64| {
        let headers = [("If-Match", etag), ("Idempotency-Key", "k1")];
        site.append("a", &headers, json!({"changes": [change]}))
    };
    let mut first = keyed(&old, 1).of_status(201);
    assert_eq!(first["repeated"], Value::Null);
    site.application.add("a", 10);
    first["repeated"] = json!(true);
    assert_eq!(keyed(&old, 1).of_status(201), first);
    assert_eq!(keyed(&site.etag("a"), 1).of_status(201), first);
    assert_refused(&keyed(&site.etag("a"), 2), 400, "same request name");
    let found = get(&site.address, "/v1/partitions/0/requests?name=k1").of_status(200);
    assert_eq!(found["committed"], true);

    let plain = [("Idempotency-Key", "k2"), ("Content-Type", "application/octet-stream")];
    ask(&site.address, "POST /v1/partitions/0/transactions", &plain, b"note").of_status(201);
    let reused = site.append("c", &[NEW, plain[0]], json!({"changes": [1]}));
    assert_refused(&reused, 400, "same request name");

    // With the field `request`, only a fingerprint is compared.
    let named = |change: i64, fingerprint: &str| {
        let entities = [write("b", "none", &[change])];
        let body = json!({"entities": entities, "request": "r1", "fingerprint": fingerprint});
        site.post("decisions", &[], body)
    };
    named(3, "x").of_status(201);
    assert_eq!(named(4, "x").of_status(201)["repeated"], true);
    named(3, "y").of_status(400);
    assert_eq!(["a", "b"].map(|key| site.application.count(key)), [16, 3]);
}

#[test]
fn the_pages_of_one_reading_belong_to_one_version() {
    let site = Site::start(1);
    (6..10).for_each(|change| site.application.add("a", change));
    let changes = |query: &str, between: &dyn Fn()| {
        let path = format!("/v1/entities/changes?{}&limit=2&{query}", counter("a"));
        let entries = site.all_pages(&path, "entries", between);
        assert!(entries.iter().all(|entry| entry["time"].is_string()));
        Vec::from_iter(entries.iter().map(|entry| entry["changes"][0].as_i64().unwrap()))
    };
    assert_eq!(changes("order=newest", &|| {}), [9, 8, 7, 6, 5]);
    let version = site.version("a");
    assert_eq!(changes("order=oldest", &|| site.application.add("a", 1)), [5, 6, 7, 8, 9]);
    let added = changes(&format!("after={version}"), &|| {});
    assert_eq!(35 + added.iter().sum::<i64>(), site.application.count("a"));
}

#[test]
fn keys_are_any_text_and_numbers_keep_their_digits() {
    let site = Site::start(2);
    let mut keys = vec!["", ".", "..", "a/b", "a+b c&key=%41#", "Müller 注文", "\u{fffd}\n\0"];
    for (key, change) in keys.iter().zip(1..) {
        site.append(key, &[NEW], json!({"changes": [change]})).of_status(201);
        assert_eq!(site.application.count(key), change);
        assert_eq!(site.read(key, "", &[]).of_status(200)["key"], *key);
    }
    let listed = site.all_pages("/v1/entities/keys?kind=counter&limit=3", "keys", || {});
    let mut listed = Vec::from_iter(listed.iter().map(|key| key.as_str().unwrap()));
    keys.push("a");
    keys.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, keys);
    assert_eq!(site.all_pages("/v1/entities/keys?kind=counter&prefix=a/", "keys", || {}), ["a/b"]);
    let kinds = get(&site.address, "/v1/entities").of_status(200)["kinds"].clone();
    assert_eq!((&kinds[0]["kind"], &kinds[0]["partitions"]), (&json!("counter"), &json!(2)));

    let numbers = ["123456789012345678901234567890", "0.10000000000000000000010", "-0", "1E+2"];
    let body = format!("{{\"changes\": [{{\"n\":\n\t[{}]}}]}}", numbers.join(",\r\n"));
    site.append("exact", &[NEW], body).of_status(201);
    let page = String::from_utf8(site.read("exact", "", &[]).body).unwrap();
    assert_eq!(page.lines().count(), 1, "{page}");
    assert!(page.replace(' ', "").contains(&format!("[{}]", numbers.join(","))), "{page}");
}

#[test]
fn an_entity_lists_its_own_timers() {
    let site = Site::start(1);
    let Application { client, runtime, .. } = &site.application;
    runtime.block_on(async {
        let counter = client.entities::<Counter>(1).entity("a");
        let decision = client.decide_with(counter, |_, attachments| {
            attachments.followed_by(Timer::new("reset", "a").after(Duration::from_secs(900), ""));
            Ok::<_, ()>((vec![1], ()))
        });
        decision.await.unwrap();
    });
    let take = "POST /v1/workers/reset/take?wait=1ms&start=beginning";
    ask(&site.address, take, &[JSON], b"").of_status(200);
    let jobs = |key| {
        get(&site.address, &format!("/v1/entities/jobs?{}", counter(key))).of_status(200)["jobs"]
            .clone()
    };
    let of_a = jobs("a");
    assert_eq!((&of_a[0]["worker"], &of_a[0]["state"]), (&json!("reset"), &json!("scheduled")));
    assert_eq!(jobs("b"), json!([]));
}

#[test]
fn a_version_of_a_former_log_is_refused() {
    let site = Site::start(1);
    let create = || {
        let made = site.node.run(["admin", "log", "create", "orders", "--partitions=1"]);
        assert!(made.status.success(), "{made:?}");
        create_counter(ClientConfig::new([site.node.address.as_str()]).log("orders"));
    };
    let path = format!("/v1/logs/orders/entities/changes?{}", counter("a"));
    let etag = |query| get(&site.address, &format!("{path}{query}")).headers["etag"].clone();
    let append = |etag: &str| {
        let headers = [JSON, ("If-Match", etag)];
        ask(&site.address, &format!("POST {path}"), &headers, br#"{"changes": [1]}"#)
    };
    create();
    let former = [etag(""), etag("&marks=log")];
    let renamed = site.node.run(["admin", "log", "alter", "orders", "--rename=archived"]);
    assert!(renamed.status.success(), "{renamed:?}");
    create();
    for etag in former {
        append(&etag).of_status(422);
    }
    append(&etag("")).of_status(201);
}

#[test]
fn bad_input_is_refused_and_appends_nothing() {
    let site = Site::start(2);
    let etag = site.etag("a");
    let current = [("If-Match", etag.as_str())];
    let deep = format!("{{\"changes\": [{}{}]}}", "[".repeat(100_000), "]".repeat(100_000));
    for (body, reason) in [
        ("", "not a valid"),
        (r#"{"changes": [1,]}"#, "not a valid"),
        (r#"{"changes": 1}"#, "expected a list"),
        (r#"{"changes": [1], "version": "1"}"#, "unknown field"),
        (r#"{"changes": [1], "request": ""}"#, "is empty"),
        (r#"{"changes": [1], "fingerprint": "x"}"#, "needs `request`"),
        (r#"{"changes": []}"#, "change"),
        (&json!({"changes": vec![1; 1001]}).to_string(), "up to 1000"),
        (&deep, "JSON"),
    ] {
        assert_refused(&site.append("a", &current, body), 400, reason);
    }
    site.append("a", &current, json!({"changes": ["x".repeat(1_500_000)]})).of_status(413);
    let body = json!({"changes": [1]});
    for tag in [&site.version("a"), &format!("{etag}, \"0\""), "\"x\"", ""] {
        assert_refused(&site.append("a", &[("If-Match", tag)], &body), 400, "If-Match");
    }
    site.append("a", &[current[0], NEW], &body).of_status(400);
    assert_refused(&site.post("changes?kind=counter", &current, &body), 400, "`key` is missing");
    assert_refused(&site.post("changes?kind=counter&key=%FC", &[NEW], &body), 400, "UTF-8");
    assert_refused(&site.post("changes?kind=countr&key=a", &[NEW], &body), 404, "countr");
    get(&site.address, "/v1/entities/changes?kind=countr&key=a").of_status(404);
    get(&site.address, "/v1/entities/keys?kind=countr").of_status(404);
    for query in ["limit=0", "limit=1001", "order=up", "cursor=x", "after=x", "key=b"] {
        site.read("a", query, &[]).of_status(400);
    }

    let decide = |entities: &[Value]| site.post("decisions", &[], json!({"entities": entities}));
    let new = |count: u32| Vec::from_iter((0..count).map(|n| write(&n.to_string(), "none", &[1])));
    assert_refused(&decide(&[]), 400, "empty");
    assert_refused(&decide(&[new(1), new(1)].concat()), 400, "twice");
    assert_refused(&decide(&new(20)), 400, "different partitions");
    assert_refused(&decide(&new(101)), 400, "up to 100");
    site.post("decisions", &current, json!({"entities": new(1)})).of_status(400);
    let repair = json!({"replaces": 1, "changes": [], "reason": "a typo"});
    site.post(&format!("repairs?{}", counter("a")), &[], repair).of_status(428);

    assert_eq!(site.etag("a"), etag);
    assert_eq!(site.all_pages("/v1/entities/keys?kind=counter", "keys", || {}), ["a"]);
}

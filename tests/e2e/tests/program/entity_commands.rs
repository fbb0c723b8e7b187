//! Tests `waltz entity`, and how the views of transactions show the changes of entities.

use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use waltz_client::workers::Timer;
use waltz_client::{AppendRequest, Client, ClientConfig, Entity, PartitionId, PartitionLocalLock};

use crate::http::asking::get;
use crate::on_call::connect;
use crate::restore::done;
use crate::support::{Node, assert_fails, json_lines, stdout};

/// A balance whose changes are an amount and a note.
#[derive(Clone, Default)]
struct Account(i64);

impl Entity for Account {
    const KIND: &str = "account";
    type Change = (String, i64);

    fn apply(&mut self, (_, amount): &Self::Change) {
        self.0 += amount;
    }
}

fn booked(note: &str, amount: i64) -> Vec<(String, i64)> {
    vec![(note.to_owned(), amount)]
}

/// Ada gets 100 (transaction 1), pays Bob 20 (2), is only read while Bob gets 999 (3), and pays 30 with a long note and a
/// timer (4 and 5).
async fn bank() -> (TempDir, Node, Client) {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let client = connect(ClientConfig::new([&node.address])).await;
    let accounts = client.entities::<Account>(1);
    accounts.decide("ada", |_| Ok::<_, ()>((booked("pay\u{1b}[2J", 100), ()))).await.unwrap();
    let both = || [accounts.entity("ada"), accounts.entity("bob")];
    let transfer = client.decide(both(), |_| Ok::<_, ()>(([booked("", -20), booked("", 20)], ())));
    transfer.request("transfer-7").await.unwrap();
    client.decide(both(), |_| Ok::<_, ()>(([vec![], booked("", 999)], ()))).await.unwrap();
    let long = accounts.decide_with(["ada"], |_, builder| {
        builder.followed_by(Timer::new("remind", "r-1").after(Duration::from_secs(3600), ""));
        Ok::<_, ()>(([booked(&"x".repeat(5000), -30)], ()))
    });
    long.await.unwrap();
    (data, node, client)
}

fn show(node: &Node) -> Value {
    json_lines(&done(node.run(["entity", "show", "account", "ada", "--json"]))).remove(0)
}

fn sum(shown: &Value) -> i64 {
    let entries = shown["entries"].as_array().unwrap().iter();
    let changes = entries.flat_map(|entry| entry["changes"].as_array().unwrap());
    changes.map(|change| change[1].as_i64().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn kinds_keys_and_an_entitys_own_changes_are_shown_in_pages() {
    let (_data, node, _client) = bank().await;
    assert_eq!(
        json_lines(&done(node.run(["entity", "list", "--json"]))),
        [json!({ "kind": "account", "partitions": 1, "home": "the whole key" })]
    );
    assert_eq!(stdout(&done(node.run(["entity", "list", "account"]))), "ada\nbob\n");
    let first = json_lines(&node.run(["entity", "list", "account", "--limit=1", "--json"]));
    let cursor = format!("--cursor={}", first[0]["next"].as_str().unwrap());
    assert_eq!(stdout(&done(node.run(["entity", "list", "account", &cursor]))), "bob\n");
    assert_fails(&node.run(["entity", "list", "acount"]), 1, "no entities of the kind \"acount\"");

    let shown = show(&node);
    assert_eq!((sum(&shown), &shown["version"]), (50, &json!("4")), "{shown}");
    let transfer = &shown["entries"][1];
    let named = json_lines(&done(node.run(["history", "waltz-request=transfer-7", "--json"])));
    assert_eq!(named[0]["entries"][0]["id"], transfer["id"], "{named:?}");
    let log = stdout(&done(node.run(["feed", "--partition=0", "--data", "--json"])));
    assert!(log.contains("bob") && !log.contains("transfer-7"), "{log}");
    assert_eq!(transfer["others"], json!([{ "kind": "account", "key": "bob" }]));
    assert_eq!([&shown["jobs"][0]["worker"], &shown["jobs"][0]["job"]], ["remind", "0/5"]);
    let served = get(node.http.as_deref().unwrap(), "/v1/entities/changes?kind=account&key=ada");
    assert_eq!(served.of_status(200)["entries"], shown["entries"]);

    let text = stdout(&done(node.run(["entity", "show", "account", "ada"])));
    for expected in ["at version 4", "account=bob", "x\",-30]", "remind"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert!(!text.contains(",999]") && !text.contains('\u{1b}'), "{text}");
    let page = |flag: &str| {
        let args = ["entity", "show", "account", "ada", "--newest-first", "--json", flag];
        json_lines(&done(node.run(args))).remove(0)
    };
    let newest = page("--limit=1");
    let rest = page(&format!("--cursor={}", newest["next"].as_str().unwrap()));
    assert_eq!((sum(&newest), sum(&rest), &rest["next"]), (-30, 80, &Value::Null));
    assert_fails(&node.run(["entity", "show", "account", "ada", "--cursor=7"]), 2, "not a cursor");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_entity_is_shown_as_such_and_repaired_after_a_confirmation() {
    let (_data, node, client) = bank().await;
    let accounts = client.entities::<Account>(1);
    let broken =
        AppendRequest::new("five").append_lock(PartitionLocalLock::keyed("account", "ada"));
    let id = client
        .append(PartitionId(0), broken.event("account").label("key.0", "ada"))
        .await
        .unwrap()
        .to_string();
    accounts.read("ada", |it| it.0).await.unwrap_err();
    let text = stdout(&done(node.run(["entity", "show", "account", "ada"])));
    assert!(text.contains("BLOCKS THE ENTITY") && text.contains("waltz entity repair"), "{text}");

    let repair = |id: &str, change: &str, flag: &str| {
        node.run(["entity", "repair", "account", "ada", id, change, "--reason=typo", "--yes", flag])
    };
    let five = r#"--change=["",5]"#;
    let unconfirmed = node.run(["entity", "repair", "account", "ada", &id, five, "--reason=typo"]);
    assert_fails(&unconfirmed, 1, "add --yes");
    assert_fails(&repair(&id, "--change=five", "--json"), 2, "not JSON");
    assert_fails(&repair("3", five, "--json"), 1, "not among the changes of account=ada");
    assert_fails(&repair(&id, five, "--if-version=4"), 3, &format!("is at version {id}"));
    let repaired = json_lines(&done(repair(&id, five, "--json"))).remove(0);

    let shown = show(&node);
    assert_eq!((sum(&shown), &shown["version"]), (55, &repaired["version"]));
    let mark = &shown["entries"][3]["repair"];
    assert_eq!((&mark["reason"], &mark["replaced"]), (&json!("typo"), &json!(["five"])));
    assert_eq!(accounts.read("ada", |it| it.0).await, Ok(55));
    let fed = stdout(&done(node.run(["feed", "--partition=0", "--data", "--last=1"])));
    let expected = format!("a repair of transaction {id} | reason: typo | account=ada: [");
    assert!(fed.contains(&expected), "{fed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_shows_whole_records_with_their_owners_and_has_pages() {
    let (_data, node, _client) = bank().await;
    let http = node.http.as_deref().unwrap();
    let text = stdout(&done(node.run(["history", "account=ada"])));
    let transfer = r#"account=ada: ["",-20] | account=bob: ["",20]"#;
    for expected in [transfer, "x\",-30]", "with no change of account=ada"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert!(["WBAT", "binary", ",999]"].iter().all(|it| !text.contains(it)), "{text}");

    let page = |flag: &str| {
        json_lines(&done(node.run(["history", "account=bob", "--json", flag]))).remove(0)
    };
    assert_eq!(page("--limit=1")["older"], "0/3");
    let older = page("--before=0/3");
    assert_eq!((older["entries"].as_array().unwrap().len(), &older["older"]), (1, &Value::Null));
    assert_eq!(get(http, "/v1/history?subject=account%3Dbob&before=0/3").of_status(200), older);

    let whole = get(http, "/v1/partitions/0/transactions/2").of_status(200);
    assert_eq!(whole["records"][1]["entity"], json!({ "kind": "account", "key": "bob" }));
    assert_eq!(whole["records"], older["entries"][0]["records"]);
}

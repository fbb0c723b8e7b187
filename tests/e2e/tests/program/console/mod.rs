//! Tests the console in a real browser, on a cluster of real processes.

mod browser;
mod entities;
mod on_call;
mod proxy;
mod truth;

use std::time::Duration;

use browser::Browser;
use serde_json::json;
use waltz_bench::cluster::{ClusterPlan, LocalCluster};

use crate::http::asking::{ask, get, post};
use crate::http::workers;
use crate::support::{Node, WALTZ, json_lines, waltz};

/// What a user may call things. It is no element of the page, but a text.
const MARKUP: &str = "<img src=x onerror=document.title='broken'>";

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_sees_a_failover_and_drains_a_node() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut browser = Browser::start();
    let directory = tempfile::tempdir().unwrap();
    let plan = ClusterPlan {
        partitions: 6,
        replicas: 3,
        http: true,
        ..ClusterPlan::new(WALTZ, directory.path())
    };
    let mut cluster = LocalCluster::start(&plan).await.unwrap();
    browser.open(&format!("http://{}/", cluster.http()[0]));
    browser.until_shown("6 of 6 partitions in 1 log take appends");
    let server = format!("--server={}", cluster.addresses()[0]);
    let orders = ["admin", "log", "create", "orders", "--partitions=2", "--replicas=3", &server];
    let made = waltz(orders);
    assert!(made.status.success(), "{made:?}");
    browser.until_shown("8 of 8 partitions in 2 logs take appends");
    browser.until_shown("Nothing is wrong.");

    browser.click("Drain…");
    browser.until_shown("waltz admin server drain 1 --detach");
    browser.until_shown("planned: drain node 1 as a server");
    browser.click("Do it");
    browser.until_shown("accepted: drain node 1 as a server");
    browser.press("Escape");
    browser.until_shown("serves nothing, drained");
    browser.until_shown("of node 1: all open again");

    cluster.kill(2).await.unwrap();
    browser.until_shown("Node 3 is gone");
    browser.until_shown("node 3 is down and has replicas");
    browser.until_shown("of node 3: all open again");
    cluster.restart(2).await.unwrap();
    browser.until_shown("Node 3 is back");

    // The page's own node is lost.
    browser.until("!document.querySelector('.plots').ariaBusy");
    cluster.kill(0).await.unwrap();
    browser.until_shown("this node does not answer");
    let link = browser.eval("document.querySelector('#trouble a').href");
    assert_eq!(link, format!("http://{}/", cluster.http()[1]));
    browser.open(link.as_str().unwrap());
    browser.until_shown("node 1 is down and has replicas");
    cluster.restart(0).await.unwrap();
    browser.assert_untroubled();
    cluster.stop(Duration::from_secs(10)).await.unwrap();
}

#[test]
fn a_click_counts_although_the_cluster_changes_between_press_and_release() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut browser = Browser::start();
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    browser.open(&format!("http://{}/", node.http.as_deref().unwrap()));
    browser.until_shown("1 of 1 partition in 1 log takes appends");
    browser.until_shown("Nothing is wrong.");
    browser.click_slowly("Drain…", |browser| {
        let made = node.run(["admin", "log", "create", "orders", "--partitions=2"]);
        assert!(made.status.success(), "{made:?}");
        browser.until_shown("3 of 3 partitions in 2 logs take appends");
        browser.until_shown("Nothing is wrong.");
    });
    browser.until_shown("node 1 must not be stopped yet");
    browser.until("document.querySelector('.nodes td.number').textContent === '3'");
    browser.assert_untroubled();
}

#[test]
fn texts_of_users_stay_texts_and_are_found_by_keyboard() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut browser = Browser::start();
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=2"]);
    let address = node.http.as_deref().unwrap();
    for n in 0..3 {
        let transaction = json!({"at": "none", "append": [format!("account:{n}")], "data": MARKUP, "event": "a\u{202e}b\n", "labels": {"event": "c\x1b"}});
        post(address, 1, &transaction).of_status(201);
    }
    let stale = json!({"at": "none", "write": ["account:2"], "data": "too late"});
    post(address, 1, &stale).of_status(409);
    let name = "%3Cimg%20src=x%20onerror=document.title='broken'%3E";
    let consumer = format!("PUT /v1/partitions/1/consumers/{name}?applied=0");
    assert_eq!(ask(address, &consumer, &[], b"").status, 204);

    browser.open(&format!("http://{address}/"));
    browser.until_shown("2 of 2 partitions in 1 log take appends");
    browser.press("3");
    browser.until_shown(MARKUP);
    browser.press("4");
    browser.until("document.querySelector('.row code')");
    // The lock that has refused most leads to the transaction that changed it.
    browser.eval("document.querySelector('.table-body').focus()");
    browser.press("ArrowDown");
    browser.press("Enter");
    browser.until_shown("1 found");
    browser.press("/");
    browser.until("document.activeElement.tagName === 'INPUT'");
    browser.eval("document.activeElement.select()");
    browser.write("account:1");
    browser.press("Enter");
    browser.until("document.querySelector('.row')?.textContent.includes('account:1')");
    browser.eval("document.querySelector('.table-body').focus()");
    browser.press("ArrowDown");
    browser.press("Enter");
    browser.until("document.querySelector('.details pre')");
    assert_eq!(browser.eval("document.querySelector('.details pre').textContent"), MARKUP);
    // Control characters are written out, and a label is not listed among the transaction's own fields.
    let lists = "[...document.querySelectorAll('.details dl')].map((list) => list.textContent)";
    let lists = browser.eval(lists);
    assert!(lists[0].as_str().unwrap().contains(r"eventa\u{202e}b\ncomputed at"), "{lists}");
    assert_eq!(lists[1], r"eventc\u{1b}");
    browser.until(r"document.querySelector('.row').textContent.includes('a\\u{202e}b\\n')");
    assert_eq!(browser.eval("document.querySelectorAll('img').length"), 0);
    browser.assert_untroubled();
}

#[test]
fn all_partitions_are_searched_and_the_last_hour_is_plotted_also_on_a_phone() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut browser = Browser::start();
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=3"]);
    let address = node.http.as_deref().unwrap();
    for n in 0..12 {
        let transaction = json!({
            "at": "none",
            "append": [format!("seat={}", n % 2)],
            "event": if n < 9 { "sold" } else { "refunded" },
            "labels": {"door": format!("{}", n % 4)},
            "data": format!("ticket {n}."),
        });
        post(address, n % 3, &transaction).of_status(201);
    }
    for (search, found) in [
        ("", 12),
        ("partition=1", 4),
        ("lock=seat=1", 6),
        ("lock=seat=1&event=refunded", 2),
        ("label=door=3", 3),
        ("text=ticket 7.", 1),
        ("upto=2001-05-01 09:30", 0),
        ("event=sold&upto=2099-05-01 09:30", 9),
    ] {
        browser.open(&format!("http://{address}/#transactions?{search}"));
        browser.until(&format!(
            "document.querySelector('form output')?.value.startsWith('{found} found')"
        ));
    }

    // The focus goes to what is opened, and back.
    browser.eval("document.querySelector('.table-body').focus()");
    browser.press("ArrowDown");
    browser.press("Enter");
    browser.until_shown("default 2, transaction 2");
    browser.until("document.activeElement.matches('.details')");
    browser.press("Escape");
    browser.until("document.querySelector('.details').hidden");
    browser.until("document.activeElement.matches('.table-body')");

    browser.be_phone();
    let is_beyond = "[...document.querySelectorAll('header *, main *')].some((one) => \
                     one.getBoundingClientRect().right > 375.5)";
    for (view, shown) in [
        ("transactions?id=1&of=1", "ticket 4."),
        ("partitions?log=default&partition=1", "Move a replica"),
        ("history?subject=seat=1", "ticket 11."),
        ("consumers", "No consumer"),
        ("conflicts", "No lock has refused"),
        ("cluster", "Appends a second"),
    ] {
        browser.open(&format!("http://{address}/#{view}"));
        browser.until_shown(shown);
        assert_eq!(browser.eval(is_beyond), false, "{view} is wider than the screen");
    }
    browser.until("document.querySelector('.plots path').getAttribute('d').includes('v-100h')");
    let committed = |trend: serde_json::Value| -> u64 {
        let steps = trend["steps"].as_array().unwrap().iter();
        steps.map(|step| step["committed"].as_u64().unwrap()).sum()
    };
    assert!((1..=12).contains(&committed(get(address, "/v1/trend").of_status(200))));
    browser.assert_untroubled();
}

#[test]
fn a_token_is_asked_for_and_stays_in_its_tab() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut browser = Browser::start();
    let made = json_lines(&waltz(["token", "reader", "--json"])).remove(0);
    let data = tempfile::tempdir().unwrap();
    let tokens = data.path().join("tokens");
    std::fs::write(&tokens, made["line"].as_str().unwrap()).unwrap();
    let flag = format!("--tokens={}", tokens.display());
    let node = Node::start(&data.path().join("node"), &["--http=0", &flag]);
    browser.open(&format!("http://{}/", node.http.as_deref().unwrap()));
    browser.until_shown("answers only who presents a token");
    browser.until("document.activeElement.id === 'token'");
    browser.write(made["token"].as_str().unwrap());
    browser.press("Enter");
    browser.until_shown("1 of 1 partition in 1 log takes appends");
    assert_eq!(browser.eval("localStorage.length + document.cookie.length"), 0);
    // A reader sees the verdict on a drain, and can't trim.
    browser.click("Drain…");
    browser.until_shown("node 1 must not be stopped yet");
    browser.press("Escape");
    browser.press("2");
    browser.until("document.querySelector('.row')");
    browser.eval("document.querySelector('.table-body').focus()");
    browser.press("ArrowDown");
    browser.press("Enter");
    browser.click("Trim…");
    browser.write("0");
    browser.until_shown("this requires the role admin");
}

#[test]
fn a_proxy_may_have_the_console_below_a_path_and_ask_for_a_sign_in() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut browser = Browser::start();
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=2"]);
    let address = proxy::start(node.http.as_deref().unwrap());
    browser.open(&format!("http://{address}/sign-in"));
    browser.open(&format!("http://{address}/waltz/"));
    browser.until_shown("2 of 2 partitions in 1 log take appends");
    browser.click("Drain…");
    browser.until_shown("node 1 must not be stopped yet");
    browser.assert_untroubled();
}

/// Only the rows in sight are elements.
#[test]
fn five_thousand_partitions_are_a_table_like_fifty() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut browser = Browser::start();
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=5000"]);
    let address = node.http.as_deref().unwrap();
    browser.open(&format!("http://{address}/"));
    // Partitions are sorted by their states, so which one is last changes until all are open.
    browser.until_shown("5,000 of 5,000 partitions in 1 log take appends");
    browser.open(&format!("http://{address}/#partitions"));
    browser.until_shown("5,000 partitions");
    browser.until("document.querySelectorAll('.row').length > 10");
    browser.eval("document.querySelector('.table-body').focus()");
    browser.press("End");
    browser
        .until("document.querySelector('.row[aria-selected=true]')?.textContent.includes('4999')");
    let rows = browser.eval("document.querySelectorAll('.row').length");
    assert!(rows.as_u64().unwrap() < 100, "{rows} rows are elements");
    browser.press("/");
    browser.write("4711");
    browser.until_shown("1 of 5,000 partitions");
    browser.assert_untroubled();
}

#[test]
fn an_operator_retries_and_discards_a_parked_job() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut browser = Browser::start();
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    workers::place_order(address, "order");
    for (action, left) in [("Retry", "1 unfinished job"), ("Discard for good", "0 unfinished jobs")]
    {
        workers::park(address, "%3Cimg%20src=x%20onerror=document.title='broken'%3E");
        browser.open(&format!("http://{address}/"));
        browser.until_shown("1 of 1 partition");
        browser.press("6");
        browser.until_shown(MARKUP);
        browser.press("ArrowDown");
        browser.press("Enter");
        browser.click(action);
        browser.until_shown("0 parked");
        browser.until_shown(left);
    }
    browser.assert_untroubled();
}

#[test]
fn an_operator_sees_jobs_by_state_and_parks_one() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut browser = Browser::start();
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    let until_states = |browser: &mut Browser, states: &str| {
        browser.until(&format!(
            "[...document.querySelectorAll('.row')].sort((one, other) => one.ariaRowIndex - other.ariaRowIndex)
                .map((row) => row.firstChild.textContent).join() === '{states}'"
        ));
    };
    workers::schedule(address, "misspelled", "3600000000");
    browser.open(&format!("http://{address}/#workers"));
    browser.until_shown("1 timer; it has never started");

    workers::place_order(address, "first");
    workers::place_order(address, "second");
    workers::fail_once(address);
    until_states(&mut browser, "retrying,waiting,scheduled");
    browser.eval("document.querySelector('.table-body').focus()");
    browser.press("ArrowDown");
    browser.press("Enter");
    browser.click("Park");
    until_states(&mut browser, "parked,waiting,scheduled");
    browser.eval(
        "Object.assign(document.querySelector('.tools select'), { value: 'scheduled' }).dispatchEvent(new Event('change'))",
    );
    until_states(&mut browser, "scheduled");
    browser.assert_untroubled();
}

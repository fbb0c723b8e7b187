//! Checks that the console shows what is true now, and what its address and its fields ask for.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use super::browser::Browser;
use crate::http::asking::{ask, get, post};
use crate::http::workers;
use crate::support::Node;

/// The console promises to show a change within this time.
const PROMISED: Duration = Duration::from_secs(10);
const OUTAGE: Duration = Duration::from_secs(2);
const NOTE: &str = r#"{"note": "M\u00fcller", "wood": "Walnut", "n": 12345678901234567890.10}"#;

struct Console {
    browser: Browser,
    node: Node,
    address: String,
}

/// The cases share a browser and a node. Each loads the page anew, so all of them run even if one fails.
#[test]
fn the_console_tells_the_truth() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let data = tempfile::tempdir().unwrap();
    let mut console = Console::start(data.path());
    let cases: [(_, fn(&mut Console)); 9] = [
        ("a hanging node", a_hanging_node_is_named_in_every_view),
        ("a parked job", a_job_that_is_parked_after_an_outage_is_shown),
        ("search", search_ignores_case_and_escapes),
        ("filters", the_address_has_the_whole_view),
        ("an unknown log", an_unknown_log_is_an_error_in_every_view),
        ("ids", ids_are_taken_as_they_are_printed),
        ("trim", the_dialog_of_a_trim_is_empty),
        ("the first page", the_first_page_names_logs_and_leads_to_a_retry),
        ("a narrow window", details_can_be_closed_in_a_narrow_window),
    ];
    let mut failed = Vec::new();
    for (name, case) in cases {
        if catch_unwind(AssertUnwindSafe(|| case(&mut console))).is_err() {
            failed.push(name);
            console.node.signal(Signal::CONT);
        }
    }
    assert!(failed.is_empty(), "these cases failed: {failed:?}");
    console.browser.assert_untroubled();
}

impl Console {
    /// In the log `default`, both partitions have a transaction 0, and only partition 1 has a transaction 1,234.
    fn start(data: &std::path::Path) -> Self {
        let node = Node::start(data, &["--http=0", "--node=7", "--partitions=2"]);
        let address = node.http.clone().unwrap();
        post(&address, 0, &json!({"data": NOTE})).of_status(201);
        let made = node.run(["admin", "log", "create", "orders", "--partitions=1", "--replicas=1"]);
        assert!(made.status.success(), "{made:?}");
        let lines: String = (0..1300).map(|n| format!("line {n}.\n")).collect();
        for [log, partition] in
            [["--log=default", "--partition=1"], ["--log=orders", "--partition=0"]]
        {
            assert!(node.run_with_input(["append", log, partition, "-"], &lines).status.success());
        }
        workers::schedule(&address, "charge", "3600000000");
        for name in ["billing", "mail"] {
            let consumer = format!("PUT /v1/partitions/1/consumers/{name}?applied=1299");
            assert_eq!(ask(&address, &consumer, &[], b"").status, 204);
        }
        Self { browser: Browser::start(), node, address }
    }

    /// Loads the page, so that only the address says what it shows.
    fn load(&mut self, view: &str) {
        self.browser.open("about:blank");
        self.browser.open(&format!("http://{}/#{view}", self.address));
        self.browser.until("document.querySelector('main > *')");
    }

    fn reload(&mut self) {
        let view = self.browser.eval("location.hash.slice(1)");
        self.load(view.as_str().unwrap());
    }

    /// Types over the text of the first field that a selector matches.
    fn enter(&mut self, selector: &str, text: &str) {
        let field = format!("document.querySelector({})", json!(selector));
        self.browser.until(&field);
        self.browser.eval(&format!("{field}.focus(), {field}.select()"));
        self.browser.write(text);
    }

    /// Chooses an option, once a choice of the view offers it.
    fn choose(&mut self, value: &str) {
        let choice = format!("document.querySelector('main select:has([value={value}])')");
        self.browser.until(&choice);
        self.browser.eval(&format!(
            "{choice}.value = '{value}';
             for (const kind of ['input', 'change']) {choice}.dispatchEvent(new Event(kind))"
        ));
    }

    #[track_caller]
    fn until_details(&mut self, text: &str) {
        let details = "document.querySelector('.details:not([hidden])')";
        self.browser.until(&format!("{details}?.textContent.includes({})", json!(text)));
    }

    fn views(&mut self) -> Vec<String> {
        let names = "[...document.querySelectorAll('nav a')].map((tab) => tab.dataset.view)";
        serde_json::from_value(self.browser.eval(names)).unwrap()
    }
}

fn a_hanging_node_is_named_in_every_view(console: &mut Console) {
    console.load("cluster");
    console.browser.until_shown("Nothing is wrong.");
    let colours = "JSON.stringify([
        getComputedStyle(document.querySelector('.nodes .dot')).backgroundColor,
        (copy => (copy.drawImage(document.querySelector('canvas'), 0, 0), copy.getImageData(2, 2, 1, 1).data.join()))(
            new OffscreenCanvas(3, 3).getContext('2d'))])";
    let green = console.browser.eval(colours);
    console.node.signal(Signal::STOP);
    let notice = format!("This page is out of date. Node 7 at {}", console.address);
    console.browser.until_shown_within(&notice, PROMISED);
    console.browser.until("!document.body.innerText.includes('Nothing is wrong')");
    console.browser.until(&format!(
        "JSON.parse({colours}).every((colour) => !JSON.parse({green}).includes(colour))"
    ));
    console.browser.screenshot("out-of-date");
    for view in console.views() {
        console.browser.eval(&format!("location.hash = '{view}'"));
        console.browser.until(&format!(
            "document.querySelector('nav [aria-selected=true]').dataset.view === '{view}'"
        ));
        console.browser.until_shown(&notice);
    }
    console.node.signal(Signal::CONT);
    console.browser.eval("location.hash = 'cluster'");
    console.browser.until_shown("Nothing is wrong.");
    console
        .browser
        .until(&format!("document.querySelector('#trouble').hidden && {colours} === {green}"));
}

fn a_job_that_is_parked_after_an_outage_is_shown(console: &mut Console) {
    console.load("consumers");
    console.browser.until_shown(".charge");
    // The first page begins to read the workers during the outage, so that read is slow.
    console.node.signal(Signal::STOP);
    console.browser.press("1");
    console.browser.until_shown("The workers are being read");
    std::thread::sleep(OUTAGE);
    console.node.signal(Signal::CONT);
    console.browser.until_shown("Nothing is wrong.");
    workers::place_order(&console.address, "order");
    workers::park(&console.address, "declined");
    console.browser.until_shown_within("is parked after 1 attempt", PROMISED);
}

fn search_ignores_case_and_escapes(console: &mut Console) {
    for text in ["Müller", "walnut"] {
        console.load(&format!("transactions?text={text}"));
        console.browser.until("document.querySelector('form output').value.includes(' found')");
        let found = console.browser.eval("document.querySelector('form output').value");
        assert!(found.as_str().unwrap().starts_with("1 found"), "{text}: {found}");
    }
    console.browser.until("document.querySelector('.row')?.textContent.includes('Müller')");
    console.browser.eval("document.querySelector('.row').click()");
    console.until_details(r#""note": "Müller""#);
    console.until_details("12345678901234567890.10");
    console.browser.screenshot("letters");
    for (text, expected) in [("Walnut", 1), ("walnut", 0), ("M%C3%BCller", 0)] {
        let path = format!("/v1/partitions/0/search?text={text}");
        let found = get(&console.address, &path).of_status(200);
        assert_eq!(found["transactions"].as_array().unwrap().len(), expected, "programs: {text}");
    }
}

fn the_address_has_the_whole_view(console: &mut Console) {
    let state = "JSON.stringify([
        ...[...document.querySelectorAll('.tools input, .tools select')].map((one) => one.value),
        document.querySelector('[aria-sort$=scending]').textContent,
        document.querySelector('[aria-sort$=scending]').ariaSort])";
    for (view, choices, words, shown) in [
        ("partitions", &["default"][..], "closed", "0 of 2 partitions"),
        ("consumers", &["default"], "billing", "1 of "),
        ("workers", &["default", "scheduled"], "charge", "scheduled\ncharge"),
        ("conflicts", &["orders"], "account", "No lock has refused"),
    ] {
        console.load(view);
        console.enter("input[type=search]", words);
        choices.iter().for_each(|value| console.choose(value));
        console.browser.eval("document.querySelector('.table-head button:nth-child(3)').click()");
        let chosen = console.browser.eval(state);
        console.reload();
        console.browser.until(&format!("{state} === {chosen}"));
        console.browser.until_shown(shown);
    }
    // Details and filters don't displace each other.
    console.load("partitions?find=orders");
    console.browser.until("document.querySelector('.row')");
    console.browser.eval("document.querySelector('.row').click()");
    console.reload();
    console.until_details("orders 0");
    console.browser.until_shown("1 of 3 partitions");
    console.browser.press("Escape");
    console.browser.until("location.hash === '#partitions?find=orders'");
}

fn an_unknown_log_is_an_error_in_every_view(console: &mut Console) {
    console.load("transactions?log=gone");
    console.browser.until_shown("The cluster has no log “gone”.");
    for view in console.views() {
        console.browser.eval(&format!("location.hash = '{view}?log=no-{view}'"));
        console.browser.until_shown(&format!("The cluster has no log “no-{view}”."));
        assert_eq!(console.browser.eval("document.querySelector('.row, form.tools')"), json!(null));
    }
    console.browser.eval("location.hash = 'partitions?log=orders&partition=1'");
    console.until_details("The log orders has no partition 1.");
}

fn ids_are_taken_as_they_are_printed(console: &mut Console) {
    console.load("transactions");
    console.browser.until_shown(" found");
    let upto = "input[placeholder='an id or a time']";
    // An id with a partition fills in that field, which then holds for the next id.
    for (id, shown) in [
        ("1,234", "line 1234."),
        ("0", "2 partitions have a transaction 0"),
        ("1/1235", "line 1235."),
        ("1,236", "line 1236."),
        ("0/0", "Walnut"),
    ] {
        console.enter(upto, id);
        console.browser.press("Enter");
        console.until_details(shown);
    }
    for id in ["1,234", "1/1,234"] {
        console.load("history");
        console.browser.until("document.querySelector('option[value=orders]')");
        console.enter("form.tools input", id);
        console.browser.press("Enter");
        console.browser.until_shown("line 1234.");
    }
}

fn the_dialog_of_a_trim_is_empty(console: &mut Console) {
    console.load("partitions?log=orders&partition=0");
    console.browser.click("Trim…");
    console.browser.until("document.querySelector('.operate[open]')");
    assert_eq!(console.browser.eval("document.querySelector('.operate input').value"), "");
    let is_disabled = "document.querySelector('.operate .danger').disabled";
    console.browser.until_shown("It begins when every field is filled in.");
    assert_eq!(console.browser.eval(is_disabled), true);
    console.browser.screenshot("trim");
    console.enter(".operate input", "1/1234");
    console.browser.until_shown("That is a transaction of partition 1");
    assert_eq!(console.browser.eval(is_disabled), true);
    console.enter(".operate input", "1,234");
    console.browser.until("document.querySelector('.command').textContent.includes('1234')");
    console.browser.until(&format!("!{is_disabled}"));
}

/// An earlier case has parked the job.
fn the_first_page_names_logs_and_leads_to_a_retry(console: &mut Console) {
    console.load("cluster");
    console.browser.until_shown("default: 2 partitions");
    console.browser.until_shown("orders: 1 partition");
    console.browser.until_shown("is parked after");
    console.browser.screenshot("logs");
    console.browser.click("Retry or discard…");
    console.browser.until_shown("Discard for good");
    console.reload();
    console.browser.until_shown("Discard for good");
    console.browser.screenshot("retry");
    console.browser.click("Retry");
    console.browser.until_shown("0 parked");
    console.browser.until("location.hash === '#workers?log=default'");
}

fn details_can_be_closed_in_a_narrow_window(console: &mut Console) {
    console.browser.be_phone();
    for (view, shown) in [
        ("transactions?partition=0&id=0", "Walnut"),
        ("partitions?log=orders&partition=0", "orders 0"),
    ] {
        console.load(view);
        console.until_details(shown);
        console.browser.screenshot(&format!("narrow-{}", view.split_once('?').unwrap().0));
        console.browser.click("Close");
        console.browser.until("document.querySelector('.details').hidden");
        console.browser.until("document.querySelector('.tools').offsetParent");
    }
}

//! Tests the bridge on a test cluster, with the calls that Python and Java would make.

use std::task::Poll;
use std::time::Duration;

use waltz_bridge::{Call, Ended, Object, Value, library};

/// Far longer than any call takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
const NONE: Value = Value::Nothing;

macro_rules! values {
    ($($item:expr),* $(,)?) => { vec![$(Value::from($item)),*] };
}

macro_rules! list {
    ($($item:expr),* $(,)?) => { Value::List(values![$($item),*]) };
}

fn start(object: &Object, name: &str, arguments: Vec<Value>) -> Call {
    object.clone().call(name, arguments.into()).unwrap_or_else(|fault| Call::ended(Err(fault)))
}

fn finish(mut call: Call) -> Ended {
    let Poll::Ready(ended) = call.wait(TIMEOUT) else { panic!("the call hangs") };
    ended
}

fn ask(object: &Object, name: &str, arguments: Vec<Value>) -> Value {
    finish(start(object, name, arguments)).unwrap_or_else(|fault| panic!("{name}: {fault}"))
}

/// The kind of the fault with which a call fails.
fn fault_of(object: &Object, name: &str, arguments: Vec<Value>) -> String {
    match finish(start(object, name, arguments)) {
        Ok(value) => panic!("{name} returned {}", show(&value)),
        Err(fault) => show(&items(&fault.into())[0]),
    }
}

fn show(value: &Value) -> String {
    match value {
        Value::Nothing => "none".to_owned(),
        Value::Number(number) => number.to_string(),
        Value::Text(text) => text.clone(),
        Value::List(items) => format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(" ")),
        Value::Bytes(_) | Value::Transactions(..) | Value::Object(_) => "_".to_owned(),
    }
}

fn items(value: &Value) -> &[Value] {
    let Value::List(items) = value else { panic!("{} is no list", show(value)) };
    items
}

fn object(value: &Value) -> Object {
    let Value::Object(object) = value else { panic!("{} is no object", show(value)) };
    object.clone()
}

/// A client of a cluster with one partition.
struct Fixture {
    cluster: Object,
    client: Object,
}

impl Fixture {
    fn connect(has_callbacks: bool) -> Self {
        let cluster = object(&ask(&library(), "test_cluster", values![1u32, 1u32]));
        let client = object(&ask(&cluster, "open", values![list![], has_callbacks]));
        ask(&client, "connect", values![]);
        let fixture = Self { cluster, client };
        let flush = start(&fixture.client, "flush", values![]);
        if has_callbacks {
            ask(&fixture.task("position"), "position", values![Value::Number(-1)]);
            ask(&fixture.task("follow"), "done", values![]);
            ask(&fixture.task("stored_mark"), "stored_mark", values![NONE]);
        }
        finish(flush).expect("the partition is mounted");
        fixture
    }

    fn ask(&self, name: &str, arguments: Vec<Value>) -> Value {
        ask(&self.client, name, arguments)
    }

    /// Skips log lines, and returns the asker of the next task with this name.
    fn task(&self, name: &str) -> Object {
        loop {
            let task = self.ask("next", values![]);
            if show(&items(&task)[0]) == name {
                return object(&items(&task)[2]);
            }
        }
    }

    fn submit(&self, timeout_micros: Option<u64>, order_key: Option<u64>) -> Object {
        object(&self.ask("submit", values![0u32, timeout_micros, NONE, NONE, order_key]))
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        drop(finish(start(&self.client, "close", values![])));
        drop(finish(start(&self.cluster, "close", values![])));
    }
}

/// Returns the asker of a submission's next execution.
fn execution(submitted: &Object) -> Object {
    object(&items(&ask(submitted, "next", values![]))[1])
}

fn decide_to_append(asker: &Object) {
    ask(asker, "append", values![NONE, "data", 0u32]);
}

fn next_step(submitted: &Object) -> String {
    show(&ask(submitted, "next", values![]))
}

fn append_arguments(labels: Value, write_locks: Value, unless: Value) -> Vec<Value> {
    let mut arguments = values![0u32, Value::Number(-1), NONE, NONE, "data", 0u32, NONE];
    arguments.extend([labels, write_locks, NONE, NONE, unless]);
    arguments
}

#[test]
fn the_end_of_a_submission_says_whether_its_transaction_is_applied() {
    let fixture = Fixture::connect(true);
    let submitted = fixture.submit(None, None);
    decide_to_append(&execution(&submitted));
    ask(&fixture.task("apply"), "fail", values!["application", "the disk is full", 0u32]);
    assert_eq!(next_step(&submitted), "[end 0 0]");
    let wait = |timeout: Option<u64>| values![0u32, 0u32, timeout];
    assert_eq!(fault_of(&fixture.client, "wait_until_applied", wait(Some(0))), "timed_out");
    let health = show(&fixture.ask("health", values![]));
    assert!(health.starts_with("[0 1 ") && health.contains("[[0 stalled -1 0 1 "), "{health}");

    ask(&fixture.task("apply"), "done", values![]);
    fixture.ask("wait_until_applied", wait(None));
    let submitted = fixture.submit(None, None);
    decide_to_append(&execution(&submitted));
    ask(&fixture.task("apply"), "done", values![]);
    assert_eq!(next_step(&submitted), "[end 1 1]");
    assert_eq!(show(&fixture.ask("health", values![])), "[1 1 none [[0 ready 1 1 0 none]] []]");
}

#[test]
fn a_decision_is_executed_again_after_a_stale_snapshot() {
    let fixture = Fixture::connect(false);
    let submitted = fixture.submit(None, None);
    ask(&execution(&submitted), "fail", values!["stale", "a table was rewritten", 0u32]);
    decide_to_append(&execution(&submitted));
    assert_eq!(next_step(&submitted), "[end 0 1]");
}

#[test]
fn a_deadline_fires_while_an_execution_is_unanswered_and_the_late_answer_is_discarded() {
    let fixture = Fixture::connect(false);
    // On a busy machine a deadline can pass before its execution is fetched.
    let mut attempts = (0..100).map(|_| fixture.submit(Some(300_000), None));
    let fetch = |one: Object| Some((finish(start(&one, "next", values![])).ok()?, one));
    let (step, submitted) = attempts.find_map(fetch).expect("an execution is fetched in time");
    let asker = object(&items(&step)[1]);
    assert_eq!(fault_of(&submitted, "next", values![]), "timed_out");
    decide_to_append(&asker);
    fixture.ask("flush", values![]);
    assert_eq!(show(&fixture.ask("end_of", values![0u32])), "-1");
}

#[test]
fn an_execution_that_was_not_fetched_by_the_deadline_is_not_handed_out() {
    let fixture = Fixture::connect(false);
    let submitted = fixture.submit(Some(100_000), None);
    fixture.ask("flush", values![]);
    assert_eq!(fault_of(&submitted, "next", values![]), "timed_out");
}

#[test]
fn submissions_with_one_order_key_keep_their_order_whichever_is_answered_first() {
    let fixture = Fixture::connect(false);
    let ordered = [(); 3].map(|()| fixture.submit(None, Some(7)));
    let askers = ordered.each_ref().map(execution);
    askers[1..].iter().rev().for_each(decide_to_append);
    let other = fixture.submit(None, Some(8));
    decide_to_append(&execution(&other));
    assert_eq!(next_step(&other), "[end 0 1]");
    decide_to_append(&askers[0]);
    assert_eq!(ordered.each_ref().map(next_step), ["[end 1 1]", "[end 2 1]", "[end 3 1]"]);
}

#[test]
fn appends_with_a_condition_keep_their_place_among_other_appends() {
    let fixture = Fixture::connect(false);
    let calls = (0..100).map(|index| {
        let unless = (index % 2 == 0).then(|| list![list![list!["sold"], list![]]]);
        start(&fixture.client, "append", append_arguments(NONE, NONE, unless.into()))
    });
    for (index, call) in calls.collect::<Vec<_>>().into_iter().enumerate() {
        assert_eq!(show(&finish(call).expect("it is committed")), index.to_string());
    }
}

#[test]
fn arguments_that_would_be_dropped_or_misread_are_refused() {
    let fixture = Fixture::connect(false);
    for arguments in [
        append_arguments(NONE, NONE, list![]),
        append_arguments(NONE, NONE, list![NONE]),
        append_arguments(NONE, list![list!["account", 7u32, 8u32]], NONE),
        append_arguments(list![list!["\0unless", ""]], NONE, NONE),
        append_arguments(list![list!["", "event"]], NONE, NONE),
    ] {
        assert_eq!(fault_of(&fixture.client, "append", arguments), "invalid");
    }
    let asker = execution(&fixture.submit(None, None));
    let empty_condition = values![NONE, "data", 0u32, NONE, NONE, NONE, NONE, NONE, list![]];
    assert_eq!(fault_of(&asker, "append", empty_condition), "invalid");
    assert_eq!(fault_of(&fixture.client, "feed", values![0u32, NONE, "false"]), "invalid");
    assert_eq!(show(&fixture.ask("end_of", values![0u32])), "-1");
}

#[test]
fn each_client_reports_its_own_metrics_under_the_documented_names() {
    let busy = Fixture::connect(false);
    let idle = Fixture::connect(false);
    for _ in 0..3 {
        busy.ask("append", append_arguments(NONE, NONE, NONE));
    }
    let _unanswered = busy.submit(None, None);
    let samples = |fixture: &Fixture, name: &str| {
        let metrics = fixture.ask("metrics", values![]);
        let metric = items(&metrics).iter().map(items).find(|metric| show(&metric[0]) == name);
        show(&metric.expect("there is such a metric")[3])
    };
    assert_eq!(samples(&busy, "waltz_client_appends_total"), "[[[] 3]]");
    assert_eq!(samples(&idle, "waltz_client_appends_total"), "[[[] 0]]");
    assert_eq!(samples(&busy, "waltz_client_pending_calls"), "[[[] 1]]");
    assert_eq!(samples(&busy, "waltz_client_healthy"), "[[[] 1]]");
    assert_eq!(samples(&busy, "waltz_client_partition_high_water_mark"), "[[[[partition 0]] 3]]");
    let durations = samples(&busy, "waltz_client_append_duration_seconds");
    assert!(
        durations.starts_with("[[[] [3 ") && durations.ends_with("[30000000 3]]]]]"),
        "{durations}"
    );

    let page = include_str!("../../../docs/metrics.md");
    let (_, page) = page.split_once("\n## Client metrics\n").expect("the section exists");
    let metrics = busy.ask("metrics", values![]);
    assert_eq!(items(&metrics).len(), page.matches("`waltz_client_").count());
    for metric in items(&metrics) {
        assert!(page.contains(&format!("`{}`", show(&items(metric)[0]))), "{}", show(metric));
    }
}

#[test]
fn a_transaction_can_be_constructed() {
    let arguments = values![2u32, 7u32, 1_000_001u64, NONE, "data", 3u32, "paid"];
    let Value::Transactions(made, _) = ask(&library(), "transaction", arguments) else {
        panic!("it returns transactions");
    };
    let [made] = &made[..] else { panic!("it returns one transaction") };
    assert_eq!((made.partition().0, made.id().0, made.header()), (2, 7, 3));
    assert_eq!((made.event(), made.loaded_bytes()), (Some("paid"), Some(&b"data"[..])));
    assert_eq!(made.time().map(waltz_bridge::micros), Some(1_000_001));
    assert_eq!(waltz_bridge::mark_number(made.computed_at()), 6);
}

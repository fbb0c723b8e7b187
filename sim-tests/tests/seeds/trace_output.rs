//! Tests the simulator's trace output, as text and as HTML.

use std::path::Path;
use std::process::{Command, Output};
use std::sync::LazyLock;

use serde_json::Value;
use waltz_core::id::{PartitionId, TransactionId};
use waltz_core::planted::Planted;
use waltz_core::planted::ReplicaBug;
use waltz_sim_tests::{Request, run};
use waltz_trace_viewer::{Event, Filter, Kind, Timeline};

/// What a promise's check says of a record that was shown too early.
const SHOWN_EARLY: &str = "was shown while";

/// A run whose replicas acknowledge what is not on their disks, and that shows a record too early. With
/// several replicas, it takes an acknowledgement to do so.
static EARLY: LazyLock<(u64, Timeline)> = LazyLock::new(|| {
    let planted = Planted::bug(ReplicaBug::AcknowledgeBeforeSync);
    let requests = (0..200).map(|seed| Request { planted, is_told: true, ..Request::new(seed) });
    let replicated = requests.filter(|request| request.plan().shape.replicas > 1);
    let mut told =
        replicated.map(|request| (request.seed, run(request).timeline.expect("it was asked for")));
    told.find(|(_, timeline)| violation(timeline).is_some()).expect("a seed shows it")
});

/// The first record that was shown too early.
fn violation(timeline: &Timeline) -> Option<usize> {
    let is_early =
        |event: &Event| event.kind == Kind::Violation && event.text.contains(SHOWN_EARLY);
    timeline.events().iter().position(is_early)
}

fn transaction(event: &Event) -> (PartitionId, TransactionId) {
    let (first, _) = event.about.ids.expect("it names a transaction");
    (event.about.partition.expect("and its partition"), first)
}

/// Runs the program on a seed. The page goes to a file of this name.
fn page(name: &str, arguments: &[&str]) -> (Output, String) {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let mut program = Command::new(env!("CARGO_BIN_EXE_waltz-sim"));
    let output = program.args(arguments).arg("--html").arg(&path).output();
    let output = output.expect("the simulator runs");
    let page = std::fs::read_to_string(&path);
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    (output, page.unwrap_or_else(|error| panic!("{error}: {said}")))
}

/// The runs that a page holds.
fn runs(page: &str) -> Vec<Value> {
    let runs = page.split("class=\"run\">").skip(1);
    let run = |run: &str| serde_json::from_str(run.split("</script>").next().unwrap_or_default());
    runs.map(|text| run(text).expect("a run is JSON")).collect()
}

/// The events of a kind in a page's run.
fn of_kind(run: &Value, kind: &str) -> Vec<usize> {
    let place = run["words"].as_array().unwrap().iter().position(|word| word == kind);
    let kinds = run["kind"].as_array().unwrap().iter().map(|kind| kind.as_u64());
    let events = kinds.enumerate().filter(|(_, kind)| kind.map(|kind| kind as usize) == place);
    events.map(|(event, _)| event).collect()
}

#[test]
fn a_record_shown_too_early_leads_back_to_a_disk_that_did_not_have_it() {
    let (seed, timeline) = &*EARLY;
    let number = violation(timeline).expect("there is one");
    let steps: Vec<String> = timeline.causes(number).map(|step| timeline.line(step)).collect();
    assert!(steps[0].contains("is shown"), "seed {seed}: {steps:#?}");
    assert!(steps.iter().any(|step| step.contains(": acked ")), "seed {seed}: {steps:#?}");
    let evidence = timeline.violations();
    assert!(evidence.iter().any(|line| line.contains("AHEAD OF ITS DISK")), "{evidence:#?}");
    let beliefs = timeline.events()[..number].iter().filter(|event| event.kind == Kind::Belief);
    assert!(beliefs.count() > 0, "seed {seed}: the belief comes before what it breaks");
}

#[test]
fn what_is_printed_of_a_transaction_holds_the_acknowledgement_that_came_too_early() {
    let (seed, timeline) = &*EARLY;
    let number = violation(timeline).expect("there is one");
    let transaction = Some(transaction(&timeline.events()[number]));
    let lines = timeline.lines(&Filter { transaction, ..Filter::default() });
    let mut causes = timeline.causes(number).map(|step| timeline.line(step));
    let acked = causes.find(|step| step.contains(": acked ")).expect("it was acknowledged");
    assert!(lines.contains(&acked), "seed {seed}: {acked} is missing of {lines:#?}");
    assert!(lines.len() < timeline.events().len() / 4, "and most others are left out");
}

#[test]
fn a_valid_run_has_a_page_and_no_server_believes_too_much() {
    let (output, page) = page("sound.html", &["--seed", "7"]);
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stdout));
    let [run] = &runs(&page)[..] else { panic!("one run") };
    assert_eq!(run["title"], "seed 7");
    assert!(run["time"].as_array().unwrap().len() > 1_000);
    assert_eq!(of_kind(run, "violation"), [0; 0]);
    assert_eq!(of_kind(run, "belief"), [0; 0]);
}

#[test]
fn a_failing_run_has_a_page_with_the_violation_and_its_cause() {
    let seed = EARLY.0.to_string();
    let planted = ["--seed", &seed, "--planted", "acknowledge-before-sync"];
    let (output, page) = page("failing.html", &planted);
    assert_eq!(output.status.code(), Some(1));
    let [run] = &runs(&page)[..] else { panic!("one run") };
    let violations = of_kind(run, "violation");
    let cause = run["cause"][violations[0]].as_u64().expect("it has a cause");
    assert!(cause >= 1 && !of_kind(run, "belief").is_empty());
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(said.contains("BROKEN promise") && said.contains("    after "), "{said}");
}

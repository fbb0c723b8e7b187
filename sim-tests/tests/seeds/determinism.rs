//! Tests that a seed always gives the same run.

use std::process::Command;

use waltz_core::diagnostics::recorder::Recording;
use waltz_sim_tests::{Request, pinned_traces, run, run_cached};

use crate::REPAIR;

#[test]
fn a_seed_gives_the_same_trace_in_two_processes() {
    let trace = || {
        let program = env!("CARGO_BIN_EXE_waltz-sim");
        let output = Command::new(program).args(["--seed", "7", "--trace"]).output();
        let output = output.expect("the simulator runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        output.stdout
    };
    let one = trace();
    let other = trace();
    assert!(one.len() > 10_000, "a trace has thousands of lines");
    assert!(one == other, "the traces differ");
}

/// Every run of a seed on any machine gives the same trace. Whoever changes the protocol, the plan
/// or the simulator pins the hashes anew with [`REPAIR`], and says why.
#[test]
fn traces_match_their_pinned_hashes() {
    assert_eq!(
        pinned_traces(),
        include_str!("../pinned.txt"),
        "traces (seed, hash, events) changed; if they should, pin them anew: {REPAIR}"
    );
}

#[test]
fn recording_does_not_change_a_run_and_recordings_replay_exactly() {
    let recorded = run(Request { is_recorded: true, ..Request::new(3) });
    let plain = run_cached(Request::new(3));
    assert_eq!(recorded.summary, plain.summary);
    assert!(plain.recordings.is_empty() && plain.timeline.is_none());
    assert!(!recorded.recordings.is_empty());
    for (name, bytes) in recorded.recordings {
        let recording = Recording::decode(&bytes).expect("it is whole");
        assert!(!recording.replay().any(|played| played.differs()), "{name}");
    }
}

#[test]
fn a_failed_run_prints_the_command_that_repeats_it() {
    let program = env!("CARGO_BIN_EXE_waltz-sim");
    let arguments =
        ["--seed", "0", "--planted", "try-without-turn", "--set", "trial-rules,nodes=1"];
    let output = Command::new(program).args(arguments).output().expect("the simulator runs");
    let printed = String::from_utf8(output.stdout).expect("it prints text");
    assert!(printed.contains(", trace "), "{printed}");
    assert!(printed.contains("--seed 0 --set trial-rules,nodes=1 --planted"), "{printed}");
}

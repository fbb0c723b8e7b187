//! Tests `waltz-sim --shrink` as a program. `src/shrink/` tests the search, and `.ci/tutorials/run.py` follows the
//! session of `docs/trust.md`, which shrinks a run to the end.

use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

const PROGRAM: &str = env!("CARGO_BIN_EXE_waltz-sim");

#[test]
fn ctrl_c_prints_a_command_that_is_smaller_and_still_fails() {
    // The first step removes the fault. The bug needs several replicas, so dozens of runs without a failure follow.
    let scenario = "nodes=3,replicas=3,partitions=1,operations=300,faults=0,with=duplication.500";
    let mut shrinking = Command::new(PROGRAM)
        .args(["--seeds", "0..30", "--planted", "quorum-minus-one", "--set", scenario, "--shrink"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the simulator runs");
    let output = BufReader::new(shrinking.stdout.take().expect("it is piped"));
    let mut lines = output.lines().map(|line| line.expect("it prints text"));
    assert!(lines.any(|line| line.starts_with("still fails with")), "no step was taken");
    kill_process(Pid::from_child(&shrinking), Signal::INT).expect("it is running");

    let last = lines.last().expect("it prints a last line");
    let ended = shrinking.wait_with_output().expect("it ends");
    assert_eq!(ended.status.signal(), Some(Signal::INT.as_raw()), "{last}");
    let progress = String::from_utf8_lossy(&ended.stderr);
    assert!(progress.contains("run 1: trying without=duplication"), "{progress}");
    assert!(last.starts_with("interrupted; replay") && !last.contains("duplication"), "{last}");

    let (_, arguments) = last.split_once(" -- ").expect("it is a command of Cargo");
    let replayed = Command::new(PROGRAM).args(arguments.split(' ')).output().expect("it runs");
    assert_eq!(replayed.status.code(), Some(1), "{arguments}");
}

#[test]
fn a_range_without_a_failure_has_nothing_to_shrink() {
    let arguments = ["--seeds", "0..2", "--set", "nodes=1,operations=1,faults=0", "--shrink"];
    let output = Command::new(PROGRAM).args(arguments).output().expect("the simulator runs");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "no seed of the range fails\n");
    assert!(output.status.success());
}

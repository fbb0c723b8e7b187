//! Tests the demo and the benchmarks, at a small size.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;

use super::support::{POLL_INTERVAL, WALTZ, assert_fails, json_lines, signal, waltz};

#[test]
fn every_part_is_bounced_and_all_checksums_are_equal() {
    let directory = tempfile::tempdir().unwrap();
    let data = format!("--data={}", directory.path().display());
    let bounced = ["--transactions=20000", "--bounce-every=400ms"];
    let output = waltz(["demo", "smoke", "--json", bounced[0], bounced[1], &data]);
    let report = &json_lines(&output)[0];
    assert_eq!(output.status.code(), Some(0), "{report}");
    assert_eq!(report["sound"], true);
    assert!(report["transactions"].as_u64().unwrap() >= 20_000, "{report}");
    let bounces = report["bounces"].as_object().unwrap();
    assert_eq!(bounces.len(), 9, "a coordinator, three servers, three storages, two clients");
    assert!(bounces.values().all(|count| count.as_u64().unwrap() > 0), "{report}");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "nothing is left behind");
}

#[test]
fn the_demo_names_a_missing_package_and_installs_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let apt = directory.path().join("apt-get");
    let called = directory.path().join("called");
    std::fs::write(&apt, format!("#!/bin/sh\n: > {called:?}\nexit 1\n")).unwrap();
    std::fs::set_permissions(&apt, std::fs::Permissions::from_mode(0o755)).unwrap();
    let data = format!("--data={}", directory.path().join("data").display());
    // Debian has both programs in /usr/bin, which the demo searches only through PATH.
    for (coordinator, package) in [("etcd", "etcd-server"), ("zookeeper", "default-jre-headless")] {
        let mut demo = Command::new(WALTZ);
        demo.args(["demo", "smoke", "--transactions=1", "--coordinator", coordinator, &data]);
        let output = demo.env("PATH", directory.path()).output().unwrap();
        assert!(!called.exists(), "the demo ran apt-get");
        assert_fails(&output, 1, &format!("install the Debian package {package}"));
    }
    // The linker keeps only the code that some command can reach.
    let found = Command::new("grep").args(["-qF", "apt-get", WALTZ]).status().unwrap();
    assert_eq!(found.code(), Some(1), "the program contains code that installs packages");
}

fn partitions(report: &Value) -> Vec<(u64, u64)> {
    let number = |value: &Value| value.as_u64().expect("a number");
    let partitions = report["partitions"].as_array().expect("partitions");
    partitions.iter().map(|p| (number(&p["partition"]), number(&p["transactions"]))).collect()
}

#[test]
fn a_ledger_is_played_and_its_own_balances_are_the_judge() {
    let directory = tempfile::tempdir().unwrap();
    let data = format!("--data={}", directory.path().display());
    let path = directory.path().join("ledger.csv");
    let input = format!("--input={}", path.display());
    let mut rows = "date,transaction,account,amount_cents,balance_cents\n".to_owned();
    for row in 0..40 {
        let account = row % 4;
        let balance = (row / 4 + 1) * 100;
        rows += &format!("1993-01-01,{row},{account},100,{balance}\n");
    }
    std::fs::write(&path, &rows).unwrap();
    let played = waltz(["demo", "bank", "--json", "--kill-every=0", &data, &input]);
    let report = &json_lines(&played)[0];
    assert_eq!(played.status.code(), Some(0), "{report}");
    assert_eq!(partitions(report), [(0, 10), (1, 10), (2, 10), (3, 10)]);

    std::fs::write(&path, rows.replace("1993-01-01,21,1,100,600", "1993-01-01,21,1,100,601"))
        .unwrap();
    let wrong = waltz(["demo", "bank", "--json", "--kill-every=0", &data, &input]);
    assert_eq!(wrong.status.code(), Some(1));
    let report = &json_lines(&wrong)[0];
    let violations: Vec<_> = report["checks"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|check| check["violations"].as_array().unwrap())
        .collect();
    assert_eq!(violations, ["line 23: the bank has balance 601, the log yields Some(600)"]);
}

#[test]
fn the_time_of_appends_is_explained_under_load() {
    let directory = tempfile::tempdir().unwrap();
    let data = format!("--data={}", directory.path().display());
    let output = waltz(["bench", "append", "--explain=50", "--json", "--duration=1s", &data]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let report = &json_lines(&output)[0];
    let recorded = report["recorded"].as_u64();
    let committed = report["committed"].as_u64();
    assert!(Some(0) < recorded && recorded <= committed, "{report}");
    // A commit waits for one of the other replicas, and that one for its disk.
    let median = |hop: &str| report[hop]["p50_ms"].as_f64().unwrap();
    assert!(["queue", "first_answer", "server"].map(median).is_sorted(), "{report}");
    assert!(median("replica_disk") > 0.0 && median("server_disk") > 0.0, "{report}");
}

#[test]
fn the_benchmarks_say_what_they_measured() {
    let directory = tempfile::tempdir().unwrap();
    let data = format!("--data={}", directory.path().display());
    let output = waltz([
        "bench",
        "append",
        "--json",
        "--duration=200ms",
        "--in-flight=20",
        "--partitions=3",
        "--connections=2",
        "--locks=8",
        &data,
    ]);
    let report = &json_lines(&output)[0];
    assert_eq!(output.status.code(), Some(0), "{report}");
    assert!(report["committed"].as_u64().unwrap() > 0, "{report}");
    assert_eq!(report["failed"], 0);
    assert_eq!(
        (&report["durable"]["replicas"], &report["durable"]["quorum"]),
        (&3.into(), &2.into())
    );
    let output =
        waltz(["bench", "feed", "--json", "--duration=1ms", "--records=5000", "--nodes=1", &data]);
    let report = &json_lines(&output)[0];
    assert_eq!(output.status.code(), Some(0), "{report}");
    assert_eq!((&report["stored"], &report["records"]), (&5000.into(), &5000.into()));
    for second in ["--archive", &format!("--against={WALTZ}")] {
        let output =
            waltz(["bench", "append", second, "--json", "--duration=1ms", "--nodes=1", &data]);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        assert_eq!(json_lines(&output)[0]["turns"], 2);
    }
    let store = format!("--store={}", directory.path().display());
    let output = waltz([
        "bench",
        "archive",
        "--json",
        "--history=2M",
        "--keep=8M",
        "--restore",
        "--trickle=0",
        &data,
        &store,
    ]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let archived = json_lines(&output)[0]["archive_bytes"].as_u64().unwrap();
    assert!((64 << 10..1 << 20).contains(&archived), "JSON shrinks to a third: {archived}");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "nothing is left behind");
}

#[test]
fn the_history_benchmark_reads_a_stored_index_after_restarts_and_from_the_archive() {
    let directory = tempfile::tempdir().unwrap();
    let data = format!("--data={}", directory.path().display());
    let output = waltz([
        "bench",
        "history",
        "--stored",
        "--json",
        "--duration=10ms",
        "--events=4000",
        &data,
    ]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let report = &json_lines(&output)[0];
    assert_eq!(report["archived_events"], 3600);
    assert!(report["unused_key"]["mean_requests"].as_f64().unwrap() < 0.5, "{report}");
}

#[test]
fn the_failover_benchmark_appends_at_a_mark_that_the_new_server_has_not_read_yet() {
    let directory = tempfile::tempdir().unwrap();
    let data = format!("--data={}", directory.path().display());
    let log = ["--fill=1200", "--behind=1100"];
    let output = waltz([
        "bench",
        "failover",
        "--json",
        "--losses=kill",
        "--rounds=1",
        log[0],
        log[1],
        &data,
    ]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let report = &json_lines(&output)[0];
    assert_eq!((report["count"].as_u64(), report["failed"].as_u64()), (Some(1), Some(0)));
}

#[test]
fn the_append_benchmark_runs_beside_other_clients_and_against_a_bare_server() {
    let directory = tempfile::tempdir().unwrap();
    let data = format!("--data={}", directory.path().display());
    for flags in ["--bare", "--nodes=1 --applying --idle=70 --readers=3 --replaying=1 --backlog=1M"]
    {
        let usual = ["bench", "append", "--json", "--duration=2s", "--connections=8", &data];
        let output =
            super::support::bounded_command().args(usual).args(flags.split(' ')).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        assert!(
            json_lines(&output)[0]["committed_per_second"].as_f64().unwrap() > 0.0,
            "{output:?}"
        );
    }
}

#[test]
fn the_isolation_benchmark_compares_idle_turns_with_turns_beside_searches() {
    let directory = tempfile::tempdir().unwrap();
    let data = format!("--data={}", directory.path().display());
    let output = waltz([
        "bench",
        "isolation",
        "--json",
        "--duration=1ms",
        "--events=100",
        "--nodes=1",
        &data,
    ]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let report = &json_lines(&output)[0];
    for call in ["append", "history"] {
        let median = |turns: &str| report[call][turns]["p50_ms"].as_f64().unwrap();
        let ratio = report[call]["p50_ratio"].as_f64().unwrap();
        assert!(
            (ratio * median("idle") / median("beside_searches") - 1.0).abs() < 1e-6,
            "{report}"
        );
    }
    assert!(report["found_per_second_beside"].as_f64().unwrap() > 0.0, "{report}");
}

#[test]
fn an_interrupted_demo_leaves_neither_processes_nor_files() {
    let directory = tempfile::tempdir().unwrap();
    let mut demo = Command::new(WALTZ)
        .args(["demo", "bank", "--kill-every=60s"])
        .arg(format!("--data={}", directory.path().display()))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let log = |file: &Path| std::fs::read_to_string(file).unwrap_or_default();
    let nodes_are_up = || {
        let mut made = std::fs::read_dir(directory.path()).unwrap();
        made.next()
            .is_some_and(|made| log(&made.unwrap().path().join("node-3.log")).contains("opened"))
    };
    while !nodes_are_up() {
        assert!(demo.try_wait().unwrap().is_none(), "the demo goes on for minutes");
        std::thread::sleep(POLL_INTERVAL);
    }
    signal(&demo, Signal::INT);
    let output = demo.wait_with_output().unwrap();
    assert_fails(&output, 1, "interrupted");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "nothing is left behind");
}

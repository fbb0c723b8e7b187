//! Smoke test: runs the bank demo while it kills nodes. The program's other tests are in `tests/e2e/`.

use std::process::Command;

use serde_json::Value;

#[test]
fn the_bank_survives_kills_of_every_node() {
    let directory = tempfile::tempdir().unwrap();
    // So many transfers among so few accounts meet, also where each takes a millisecond.
    let output = Command::new(env!("CARGO_BIN_EXE_waltz"))
        .args(["demo", "bank", "--json", "--transfers=3000", "--accounts=16", "--kill-every=500ms"])
        .arg(format!("--data={}", directory.path().display()))
        .output()
        .expect("the program starts");
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["sound"], true);
    assert_eq!(report["submitted"], 3000);
    assert!(report["kills_survived"].as_u64().unwrap() >= 3, "{report}");
    let kills = report["kills"].as_array().unwrap();
    assert_eq!(report["kills_survived"], kills.len(), "{report}");
    assert_eq!(kills[0]["coordinated"], true, "{report}");
    assert!(kills.iter().all(|kill| kill["longest_pause_ms"].as_f64().unwrap() > 0.0), "{report}");
    assert!(report["conflicts"].as_u64().unwrap() > 0, "{report}");
    let partitions = report["partitions"].as_array().unwrap().iter();
    let transactions: u64 = partitions.map(|one| one["transactions"].as_u64().unwrap()).sum();
    assert_eq!(report["committed"], transactions);
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "nothing is left behind");
}

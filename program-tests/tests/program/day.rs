//! Tests the files in `deploy/`: runs some, and reads the others.

use std::path::{Path, PathBuf};
use std::process::Command;

use waltz_databases::needs;

use super::support::WALTZ;

fn deploy(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(name)
}

#[test]
fn a_day_of_operations_fails_no_submission() {
    needs!(&[("etcd", "etcd-server"), ("openssl", "openssl")]);
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new("bash")
        .arg(deploy("day-of-operations.sh"))
        .arg(WALTZ)
        .env("TMPDIR", directory.path())
        .output()
        .expect("bash is there");
    let [said, failed] =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
    assert!(output.status.success(), "{said}\n{failed}");
    assert!(said.contains("submissions committed, none failed"), "{said}");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "nothing is left behind");
}

/// The package brings all that the unit names, and its program plays the bank in an empty directory.
#[test]
fn a_debian_package_has_a_program_that_runs() {
    needs!(&[("dpkg-deb", "dpkg"), ("strip", "binutils")]);
    let directory = tempfile::tempdir().unwrap();
    let build = Command::new("bash")
        .arg(deploy("debian/build.sh"))
        .args([Path::new(WALTZ), directory.path()])
        .output()
        .expect("bash is there");
    assert!(build.status.success(), "{}", String::from_utf8_lossy(&build.stderr));
    let package = String::from_utf8(build.stdout).unwrap();
    let (root, empty) = (directory.path().join("root"), directory.path().join("empty"));
    let unpacked = Command::new("dpkg-deb").args(["-x", package.trim()]).arg(&root).status();
    assert!(unpacked.unwrap().success());
    for name in ["etc/waltz/waltz.toml", "usr/lib/systemd/system/waltz.service"] {
        assert!(root.join(name).is_file(), "{name}");
    }
    std::fs::create_dir(&empty).unwrap();
    let demo = Command::new(root.join("usr/bin/waltz"))
        .args(["demo", "bank", "--transfers=500", "--kill-every=1s"])
        .current_dir(&empty)
        .output()
        .unwrap();
    assert!(demo.status.success(), "{}", String::from_utf8_lossy(&demo.stdout));
}

/// The settings that packages bring are those that there are.
#[test]
fn settings_in_manifests_are_known() {
    let manifest = std::fs::read_to_string(deploy("kubernetes/waltz.yaml")).unwrap();
    let (_, rest) = manifest.split_once("waltz.toml: |\n").expect("it brings settings");
    let settings = rest.lines().take_while(|line| line.is_empty() || line.starts_with("    "));
    let settings: String = settings.map(|line| format!("{}\n", line.trim_start())).collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), settings).unwrap();
    let output = Command::new(WALTZ).args(["config", "check"]).arg(file.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

/// Alerts are due when they should be, also about what is not there any more.
#[test]
fn alerts_come_when_they_are_due() {
    needs!(&[("promtool", "prometheus")]);
    let rules = deploy("prometheus/alerts.test.yml");
    let output = Command::new("promtool").args(["test", "rules"]).arg(rules).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

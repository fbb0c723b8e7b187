//! Tests the files in `deploy/`: runs some, and reads the others.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use waltz_databases::{Held, needs};

use super::support::{Node, WALTZ, stdout};

fn deploy(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy").join(name)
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
    needs!(&[("dpkg-deb", "dpkg"), ("dpkg-shlibdeps", "dpkg-dev"), ("strip", "binutils")]);
    let directory = tempfile::tempdir().unwrap();
    let build = Command::new("bash")
        .arg(deploy("debian/build.sh"))
        .args([Path::new(WALTZ), directory.path()])
        // Compressing an unoptimized program takes more than a minute.
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none")
        .output()
        .expect("bash is there");
    assert!(build.status.success(), "{}", String::from_utf8_lossy(&build.stderr));
    let package = String::from_utf8(build.stdout).unwrap();
    let committed = Command::new("git").arg("log").arg("-1").current_dir(deploy("")).output();
    if committed.is_ok_and(|output| output.status.success()) {
        let version = concat!("waltz_", env!("CARGO_PKG_VERSION"), "+20");
        assert!(package.contains(version), "apt has to see that it is newer: {package}");
    }
    let depends = Command::new("dpkg-deb").args(["--field", package.trim(), "Depends"]).output();
    let depends = stdout(&depends.unwrap());
    assert!(depends.contains("libc6 (>= ") && depends.contains("procps"), "{depends}");
    let root = directory.path().join("root");
    let empty = directory.path().join("empty");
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

/// The nodes of `compose.yaml`, each with a port of loopback in the place of its container.
#[test]
fn the_containers_make_a_cluster_by_themselves() {
    let compose = std::fs::read_to_string(deploy("docker/compose.yaml")).unwrap();
    assert!(compose.contains("restart: unless-stopped"), "they start again after a reboot");
    let directory = tempfile::tempdir().unwrap();
    let ports = [(); 3].map(|()| Held::new(Ipv4Addr::LOCALHOST.into()).unwrap());
    let commands = compose.split("command: ").skip(1).map(|rest| rest.split_inclusive(']').next());
    let mut nodes = Vec::new();
    for (number, command) in (1..).zip(commands) {
        let data = directory.path().join(number.to_string());
        let mut command = command.unwrap().replace("0.0.0.0", &format!("node-{number}"));
        for (number, port) in (1..).zip(&ports) {
            let here = format!("127.0.0.1:{}", port.number());
            command = command.replace(&format!("node-{number}:7400"), &here);
        }
        let command = command.replace(r#""--data", "/var/lib/waltz","#, "");
        assert!(!command.contains("://"), "no other service takes part: {command}");
        let words: Vec<&str> = serde_json::from_str(&command).unwrap();
        nodes.push(Node::start(&data, words.strip_prefix(&["serve"]).unwrap()));
    }
    assert_eq!(nodes.len(), ports.len());
    let appended = nodes[2].run(["append", "--partition=5", "--data=x", "--timeout=60s"]);
    assert_eq!(stdout(&appended), "5:0\n");
}

/// Alerts are due when they should be, also about what is not there any more.
#[test]
fn alerts_come_when_they_are_due() {
    needs!(&[("promtool", "prometheus")]);
    let rules = deploy("prometheus/alerts.test.yml");
    let output = Command::new("promtool").args(["test", "rules"]).arg(rules).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

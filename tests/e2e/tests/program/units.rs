//! Tests the units of durations and sizes in flags and settings.

use std::process::Output;

use super::support::{Node, stdout, waltz};

fn said(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn a_duration_in_months_is_accepted_with_a_warning() {
    let data = tempfile::tempdir().unwrap();
    let log = tempfile::NamedTempFile::new().unwrap();
    let flags = ["--retain-age=30M", "--retain-bytes=30M", "--cluster=30M"];
    let node = Node::start_logging(data.path(), &flags, log.reopen().unwrap().into());
    let create =
        |name, age| said(&node.run(["admin", "log", "create", name, age, "--retain-bytes=1.5GiB"]));
    assert!(create("a", "--retain-age=30M").contains("--retain-age: \"30M\" is 913 days"));
    assert!(!create("b", "--retain-age=30months").contains("913 days"));
    let log = std::fs::read_to_string(log.path()).unwrap();
    assert!(log.contains("retention.age: ") && log.matches("913 days").count() == 1, "{log}");

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "[heal]\nafter = \"30M\"\n").unwrap();
    assert!(
        said(&waltz(["config", "check", file.path().to_str().unwrap()])).contains("heal.after: ")
    );
    for (keep, is_time) in [("--archive-keep=30M", false), ("--archive-keep=1.5M", true)] {
        assert_eq!(said(&waltz(["config", "show", keep])).contains("months"), is_time, "{keep}");
    }
}

#[test]
fn the_help_lists_the_units() {
    for help in [waltz(["serve", "--help"]), waltz(["admin", "log", "create", "--help"])] {
        let help = stdout(&help);
        assert!(help.contains("M (months)") && help.contains("MiB"), "{help}");
    }
}

//! Tests the units of durations and sizes in flags and settings.

use super::support::{assert_fails, stdout, waltz};

#[test]
fn a_duration_without_a_unit_or_with_the_unit_m_is_refused() {
    for (flag, cause) in [
        ("--retain-age=3", "write numbers with a unit of time"),
        ("--archive-lag=5M", "write m or months"),
        ("--archive-keep=7", "neither a size such as 50G, a time such as 7d"),
    ] {
        assert_fails(&waltz(["config", "show", flag]), 2, cause);
    }
    assert_fails(&waltz(["admin", "log", "create", "a", "--retain-age=3"]), 2, "unit of time");

    let file = tempfile::NamedTempFile::new().unwrap();
    for value in ["3", "\"30M\""] {
        std::fs::write(file.path(), format!("[retention]\nage = {value}\n")).unwrap();
        let checked = waltz(["config", "check", file.path().to_str().unwrap()]);
        assert_eq!(checked.status.code(), Some(1));
        assert!(stdout(&checked).contains("unit of time"), "{checked:?}");
    }
}

#[test]
fn the_help_lists_the_units() {
    for help in [waltz(["serve", "--help"]), waltz(["admin", "log", "create", "--help"])] {
        let help = stdout(&help);
        assert!(help.contains("m (minutes)") && help.contains("MiB"), "{help}");
    }
}

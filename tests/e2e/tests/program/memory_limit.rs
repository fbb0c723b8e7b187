//! Tests that default sizes follow the memory limit. The program runs in a private mount namespace, where files of the
//! test stand in place of the machine's.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::{WALTZ, json_lines};

/// The program on a machine with 640 MiB. None where the system allows no mount namespace.
fn with_little_memory(directory: &Path) -> Option<Command> {
    let meminfo = directory.join("meminfo");
    std::fs::write(&meminfo, "MemTotal: 655360 kB\n").unwrap();
    let command = |program: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c"]);
        command.arg(r#"mount --bind "$0" /proc/meminfo && exec "$@""#).arg(&meminfo).arg(program);
        command
    };
    command("true").output().is_ok_and(|output| output.status.success()).then(|| command(WALTZ))
}

#[test]
fn config_show_and_the_log_tell_the_defaults_that_follow_from_the_memory_limit() {
    let directory = tempfile::tempdir().unwrap();
    let Some(mut show) = with_little_memory(directory.path()) else {
        writeln!(std::io::stderr(), "SKIPPED: `unshare` can't make a mount namespace here")
            .unwrap();
        return;
    };
    show.args(["config", "show", "--json"]).env("WALTZ_LIMITS__RECENT", "256M");
    let shown = json_lines(&show.output().unwrap());
    let of = |key: &str| {
        let line = shown.iter().find(|line| line["key"] == key).unwrap();
        (line["value"].as_str().unwrap(), line["origin"].as_str().unwrap())
    };
    let origin = "default for a memory limit of 640M (/proc/meminfo)";
    assert_eq!(of("storage.index_memory"), ("\"128M\"", origin));
    assert_eq!(of("limits.recent"), ("\"256M\"", "WALTZ_LIMITS__RECENT"));

    let mut serve = with_little_memory(directory.path()).unwrap();
    serve.args(["serve", "--listen=127.0.0.1:0", "--shards=2", "--while-stdin-open", "--init"]);
    serve.arg("--data").arg(directory.path().join("data")).env("WALTZ_LOG", "info");
    let piped = serve.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut node = piped.spawn().unwrap();
    BufReader::new(node.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    // This closes its input, which stops it.
    let log = String::from_utf8(node.wait_with_output().unwrap().stderr).unwrap();
    assert!(log.contains("lowered defaults: storage.index_memory = 80M, "), "{log}");
}

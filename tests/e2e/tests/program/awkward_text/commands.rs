//! Passes awkward text to commands, and checks their tables, JSON and errors.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use super::Site;
use super::texts::{MARKER, Texts, assert_escaped, has_string, ordinary_part, outside_quotes};
use crate::backup::stored_backup;
use crate::recording;
use crate::support::{WALTZ, json_lines, stdout};

/// Runs a command against the site and checks both of its outputs. `command` is split at spaces, and each `{}` in it
/// then takes the next of `values`.
#[track_caller]
fn run(site: &Site, command: &str, values: &[&str]) -> Output {
    let mut values = values.iter();
    let arguments: Vec<_> = command
        .split(' ')
        .map(|word| {
            let mut parts = word.split("{}");
            let first = parts.next().unwrap_or_default().to_owned();
            parts.fold(first, |filled, part| filled + values.next().expect("a value") + part)
        })
        .collect();
    let mut program = Command::new(WALTZ);
    program.args(&arguments).env("WALTZ_SERVER", &site.node.address).stdin(Stdio::null());
    let output = program.output().expect("the program starts");
    let source = format!("waltz {}", arguments.join(" "));
    assert_escaped(&source, &output.stdout);
    assert!(!assert_escaped(&source, &output.stderr).contains("panicked"), "{output:?}");
    output
}

/// The same with the admin's token.
#[track_caller]
fn run_as_admin(site: &Site, command: &str, values: &[&str]) -> Output {
    run(site, &format!("{command} --token-file={{}}"), &[values, &[&site.path("token")]].concat())
}

/// Runs a command for people and for programs, and checks that both outputs show these texts. Returns the first.
#[track_caller]
fn assert_shows(site: &Site, command: &str, values: &[&str], texts: &[&str]) -> String {
    let [shown, json] = [command.to_owned(), format!("{command} --json")].map(|command| {
        let output = run(site, &command, values);
        assert!(output.status.success(), "{command}: {output:?}");
        output
    });
    let shown = stdout(&shown);
    let json = Value::Array(json_lines(&json));
    for text in texts {
        assert!(has_string(&json, text), "{command} --json lacks {text:?}: {json}");
        assert!(shown.contains(ordinary_part(text)), "{command} lacks {text:?}: {shown}");
    }
    shown
}

pub(super) fn store_and_read_back(site: &Site, texts: &mut Texts) {
    let [event, label, value, lock, key, data, consumer] = std::array::from_fn(|_| texts.next());
    let append =
        "append --partition=0 --at=none --event={} --label={}={} --write-lock={}={} --data={}";
    let values = [&event, &label, &value, &lock, &key, &data].map(String::as_str);
    assert!(run_as_admin(site, append, &values).status.success());
    assert_eq!(run_as_admin(site, append, &values).status.code(), Some(3), "it conflicts");
    let conflict = json_lines(&run_as_admin(site, &format!("{append} --json"), &values));
    assert_eq!(conflict[0]["conflict"]["lock"], format!("{lock}={key}"));

    let feed = "feed --partition=0 --data --event={} --lock={}={}";
    assert_shows(site, feed, &[&event, &lock, &key], &[&event, &label, &value, &data]);
    let rows = assert_shows(site, "feed --partition=0", &[], &[&event, &label, &value]);
    assert!(outside_quotes(&rows).ends_with("[ =]\n"), "not one event and one label: {rows}");

    let set = "consumer set --partition=0 --name={} --applied=0";
    assert!(run_as_admin(site, set, &[&consumer]).status.success());
    assert_shows(site, "consumer list", &[], &[&consumer]);
    assert_shows(site, "admin partition describe --partition=0", &[], &[&consumer]);
    assert_shows(site, "status", &[], &[&consumer]);
    assert_shows(site, "admin cluster describe", &[], &[]);
    assert_shows(site, "admin storage list", &[], &[&site.region, &site.zone]);
    assert_shows(site, "admin server list", &[], &[]);
    assert_shows(site, "admin connectivity", &[], &[]);
    assert_shows(site, "config show --zone={}", &[&site.zone], &[]);
    run_as_admin(site, "admin cluster verify", &[]);
    let file = site.path(&texts.next());
    std::fs::copy(stored_backup("short"), &file).unwrap();
    assert_shows(site, "backup verify {}", &[&file], &[]);
    let backup = site.path("backup");
    let created = run_as_admin(site, "backup create --to={}", &[&backup]);
    assert!(created.status.success(), "{created:?}");
    assert_shows(site, "backup verify {}", &[&backup], &[]);
    let remove = "consumer remove --partition=0 --name={} --yes";
    assert!(run_as_admin(site, remove, &[&consumer]).status.success());
    assert!(!run_as_admin(site, remove, &[&consumer]).status.success());
}

/// Sends requests that leave an audit line, as an admin and as a reader.
pub(super) fn change_the_cluster(site: &Site, texts: &mut Texts) {
    let region = texts.next();
    let create = "admin log create orders --partitions=1 --replicas=1 --region={}";
    assert!(run_as_admin(site, create, &[&region]).status.success());
    assert_shows(site, "admin log describe orders", &[], &[&region]);
    assert_shows(site, "admin log list", &[], &[]);
    for command in [
        "admin log create {} --partitions=1 --replicas=1",
        "admin log create {} --partitions=1 --replicas=1 --json",
        "admin log alter orders --rename={} --yes",
        "admin log alter {} --partitions=2 --yes",
        "admin log delete {} --yes",
        "admin partition region --partition=0 --to={}",
        "consumer set --partition=0 --name={} --applied=none",
    ] {
        run_as_admin(site, command, &[&texts.next()]);
        assert!(!run(site, command, &[&texts.next()]).status.success(), "{command}");
    }
}

pub(super) fn fail_with_wrong_arguments(site: &Site, texts: &mut Texts) {
    for command in [
        "{}",
        "status --{}",
        "status --log={}",
        "status --cluster={}",
        "status --token-file={}",
        "status --timeout={}",
        "feed --partition={}",
        "feed --partition=0 --lock={}",
        "feed --partition=0 --after={}",
        "feed --partition=0 --since={}",
        "feed --all --marks={}",
        "append --partition=0 --file={}",
        "append --partition=0 --data=a --label={}",
        "admin log describe {}",
        "token {}",
        "token reader --log={}",
        "backup verify {}",
        "disk verify {}",
        "replay {}",
        "config check {}",
        "config show --config={}",
        "config show --log-format={}",
    ] {
        let output = run(site, command, &[&texts.next()]);
        assert!(!output.status.success(), "{command}: {output:?}");
    }
    // Problems with a file quote its keys and values.
    let [key, value] = [texts.next(), texts.next()].map(|text| Value::from(text).to_string());
    let file = site.path("wrong.toml");
    let content = format!("[node]\n{key} = 1\nlisten = {value}\n").replace('\x7f', "\\u007f");
    std::fs::write(&file, content).unwrap();
    let checked = run(site, "config check {}", &[&file]);
    assert_eq!(stdout(&checked).lines().count(), 2, "{checked:?}");
    let shown = run(site, "config show --config={}", &[&file]);
    assert_eq!(String::from_utf8_lossy(&shown.stderr).lines().count(), 2, "{shown:?}");
}

pub(super) fn replay(site: &Site) {
    let recording = recording::ask(&site.node, Path::new(&site.path("recordings")));
    let recording = recording.to_str().unwrap();
    let page = site.path("replay.html");
    assert!(assert_shows(site, "replay {}", &[recording], &[]).contains(MARKER));
    assert!(run(site, "replay {} --html={}", &[recording, &page]).status.success());
    assert!(!assert_escaped("the page", &std::fs::read(page).unwrap()).contains("<b>"));
}

pub(super) fn read_the_disk(site: &Site) {
    let data = site.data.to_str().unwrap();
    for command in ["disk verify {}", "disk stats {}", "disk dump {}", "disk index {}"] {
        assert_shows(site, command, &[data], &[]);
    }
    assert!(assert_shows(site, "disk records {} --partition=0", &[data], &[]).contains(MARKER));
}

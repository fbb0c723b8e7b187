use waltz_admin::node::DEFAULT_CLUSTER;

use super::*;

fn no_variables() -> std::iter::Empty<(String, String)> {
    std::iter::empty()
}

fn variables<const N: usize>(pairs: [(&str, &str); N]) -> impl Iterator<Item = (String, String)> {
    pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).into_iter()
}

fn defaults() -> Settings {
    load(None, no_variables(), &Flags::default()).unwrap().settings
}

fn from_file(text: &str) -> Result<Settings, String> {
    let mut problems = Vec::new();
    let layers = vec![layers::defaults(), file::parse("waltz.toml", text, &mut problems)];
    build(layers, problems).map(|loaded| loaded.settings).map_err(|problems| problems.to_string())
}

fn from_flags(given: &[&str]) -> Flags {
    let command = <Flags as clap::Args>::augment_args(clap::Command::new("serve"));
    let matches = command.try_get_matches_from([&["serve"], given].concat()).unwrap();
    <Flags as clap::FromArgMatches>::from_arg_matches(&matches).unwrap()
}

#[test]
fn the_example_is_the_defaults_and_names_every_key() {
    let example = example();
    assert_eq!(from_file(&example), Ok(defaults()));
    for key in keys() {
        let is_there = |line: &str| {
            let line = line.strip_prefix("# ").unwrap_or(line);
            line.strip_prefix(key.name).is_some_and(|rest| rest.starts_with(" = "))
        };
        assert!(example.lines().any(is_there), "{}", key.path());
    }
}

/// Also what is commented out there would be taken: examples are values.
#[test]
fn every_default_and_every_example_is_a_value_of_its_key() {
    for key in keys() {
        let (Initial::Value(text) | Initial::Unset(text)) = key.initial;
        assert_eq!(key.check_text(text), Ok(()), "{}", key.path());
    }
}

#[test]
fn defaults_are_those_of_the_machines() {
    let settings = defaults();
    assert_eq!(settings.cluster.name, DEFAULT_CLUSTER);
    assert_eq!(settings.limits.record.0, waltz_core::limits::Limits::default().record);
    let recording = waltz_core::diagnostics::recorder::DEFAULT_GENERATION_BYTES;
    assert_eq!(settings.recorder.bytes.0, recording as u64);
    let storage = waltz_core::storage::StorageConfig::default();
    assert_eq!(settings.storage.checkpoint_every.0, storage.checkpoints.every_bytes);
    assert_eq!(settings.storage.index_memory.0, storage.index_bytes);
    assert_eq!(settings.storage.history_memory.0, storage.history_bytes);
    assert_eq!(settings.storage.slack.0, storage.space.slack_bytes);
    let moved = u64::from(storage.space.bytes_per_second);
    assert_eq!(settings.storage.moved_bytes_per_second.0, moved);
    assert_eq!(settings.heal.after.0, Some(waltz_core::cluster::HEAL_AFTER));
}

#[test]
fn healing_waits_for_a_time_or_is_off() {
    let after = |text: &str| from_file(text).map(|settings| settings.heal.after.0);
    assert_eq!(after("[heal]\nafter = \"90s\""), Ok(Some(std::time::Duration::from_secs(90))));
    assert_eq!(after("[heal]\nafter = \"off\""), Ok(None));
    assert!(after("[heal]\nafter = \"soon\"").unwrap_err().starts_with("waltz.toml:2: heal.after"));
}

#[test]
fn flags_go_over_variables_and_these_over_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("waltz.toml");
    let text = "[node]\nid = 2\nroles = [\"server\"]\n[cluster]\nname = \"file\"\npartitions = 7\n";
    std::fs::write(&path, text).unwrap();
    let environment =
        variables([("WALTZ_CLUSTER__NAME", "variable"), ("WALTZ_NODE__ID", "3"), ("PATH", "x")]);
    let flags = from_flags(&["--node=4", "--retain-bytes=10G", "--trim-consumed"]);
    let loaded = load(Some(&path), environment, &flags).unwrap();
    let settings = &loaded.settings;
    assert_eq!((settings.node.id, settings.cluster.name.as_str()), (4, "variable"));
    assert_eq!(settings.cluster.partitions, Some(7));
    assert_eq!(settings.node.roles, Roles(vec![Role::Server]));
    assert_eq!(settings.retention.bytes, Some(Bytes(10 << 30)));
    assert!(settings.retention.consumed);
    let origin = |key: &str| {
        let found = loaded.effective().into_iter().find(|effective| effective.key == key).unwrap();
        (found.value, found.origin)
    };
    assert_eq!(origin("node.id"), (Some("4".into()), "--node".into()));
    assert_eq!(origin("cluster.name"), (Some("\"variable\"".into()), "WALTZ_CLUSTER__NAME".into()));
    let place = format!("{}:6", path.display());
    assert_eq!(origin("cluster.partitions"), (Some("7".into()), place));
    assert_eq!(origin("node.listen"), (Some("\"127.0.0.1:7400\"".into()), "default".into()));
    assert_eq!(origin("node.advertise"), (None, "default".into()));
}

#[test]
fn roles_are_a_list_or_come_between_commas() {
    let expected = Roles(vec![Role::Server, Role::Storage]);
    for given in [&["--roles=server,storage"][..], &["--roles=server", "--roles=storage"]] {
        let loaded = load(None, no_variables(), &from_flags(given)).unwrap();
        assert_eq!(loaded.settings.node.roles, expected);
    }
    let environment = variables([("WALTZ_NODE__ROLES", "[\"server\", \"storage\"]")]);
    let loaded = load(None, environment, &Flags::default()).unwrap();
    assert_eq!(loaded.settings.node.roles, expected);
}

#[test]
fn all_problems_are_told_with_their_lines_and_what_was_meant() {
    let text = "[node]\nlisten = \"here\"\nlisen = 1\n\n[retention]\nbytes = \"3x\"\n[clutser]\n";
    let problems = from_file(text).unwrap_err();
    let lines: Vec<_> = problems.lines().collect();
    assert_eq!(
        lines,
        [
            "waltz.toml:7: unknown section clutser; did you mean cluster?",
            "waltz.toml:3: unknown key node.lisen; did you mean node.listen?",
            "waltz.toml:2: node.listen: \"here\" has no port; write an address as HOST:PORT, such as \
             127.0.0.1:7400",
            "waltz.toml:6: retention.bytes: \"x\" is not a size unit; use K, M, G or T (powers of 1024, also \
             written as KiB, MiB and so on), or KB, MB, GB or TB (powers of 1000)",
        ]
    );
}

#[test]
fn addresses_are_taken_as_typed() {
    let flags = ["--listen=[::1]:7400", "--advertise=[::1]:1", "--coordinator=[::1]:2"];
    let health = variables([("WALTZ_HEALTH__LISTEN", " [::1]:3\r")]);
    let settings = load(None, health, &from_flags(&flags)).unwrap().settings;
    let address = |text: &str| Listen(text.parse().unwrap());
    assert_eq!(settings.node.listen, address("[::1]:7400"));
    assert_eq!(settings.node.advertise, Some(Address("[::1]:1".into())));
    let coordinator = |all: &[&str]| {
        Some(waltz_admin::values::Coordinator::Nodes(all.iter().map(ToString::to_string).collect()))
    };
    assert_eq!(settings.cluster.coordinator, coordinator(&["[::1]:2"]));
    let several = load(None, no_variables(), &from_flags(&["--coordinator=a:1, [::1]:2"])).unwrap();
    assert_eq!(several.settings.cluster.coordinator, coordinator(&["a:1", "[::1]:2"]));
    assert_eq!(settings.health.listen, Some(address("[::1]:3")));
    let data = load(None, no_variables(), &from_flags(&["--data={a}", "--region=[b]"])).unwrap();
    assert_eq!(data.settings.node.data, Path::new("{a}"));
    assert_eq!(data.settings.node.region, Some(LocalityName("[b]".into())));
}

#[test]
fn a_file_is_read_however_it_was_saved() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("waltz.toml");
    let read = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let loaded = load(Some(&path), no_variables(), &Flags::default());
        let short = |problems: Problems| problems.to_string().replace(path.to_str().unwrap(), "f");
        loaded.map_err(short)
    };
    let text = "\u{feff}# Köln\r\n[node]\r\nid = 7\r\n[cluster]\r\nname = \"köln\"";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &utf16] {
        let settings = read(bytes).unwrap().settings;
        assert_eq!((settings.node.id, settings.cluster.name.as_str()), (7, "köln"));
    }
    assert_eq!(read(b"# K\xf6ln\n[node]\nid = 7").unwrap().settings.node.id, 7);
    let problems = read(b"[node]\nid = 7\n[cluster]\nname = \"K\xf6ln\"\n").unwrap_err();
    let expected = "f:4: cluster.name is not valid UTF-8; save the file as UTF-8";
    assert_eq!(problems, expected);
    assert!(read(b"\xef\xbb\xbf\r\n").unwrap_err().contains("the file is empty"));
    assert!(read(b"# nothing yet").is_ok());
}

#[test]
fn a_time_in_archive_keep_is_never_taken_for_a_size() {
    let keep = |text: &str| {
        let file = format!("keep = {text:?}");
        toml::from_str::<std::collections::BTreeMap<String, Keep>>(&file)
            .ok()
            .map(|all| all["keep"])
    };
    let age = |seconds| Some(Keep::Age(std::time::Duration::from_secs(seconds)));
    for (text, expected) in [
        ("30M", Some(Keep::Bytes(30 << 20))),
        ("1.5MiB", Some(Keep::Bytes(3 << 19))),
        ("30B", Some(Keep::Bytes(30))),
        ("30", None),
        ("30m", age(1_800)),
        ("2.0", None),
        ("1 M", Some(Keep::Bytes(1 << 20))),
        ("1.5M", Some(Keep::Bytes(3 << 19))),
    ] {
        assert_eq!(keep(text), expected, "{text}");
    }
}

#[test]
fn what_is_no_toml_is_told_with_its_line() {
    let problems = from_file("[node]\nid = = 1\n").unwrap_err();
    assert!(problems.starts_with("waltz.toml:2: "), "{problems}");
    let problems = from_file("listen = \"127.0.0.1:1\"\n").unwrap_err();
    assert_eq!(problems, "waltz.toml:1: unknown section listen; did you mean node.listen?");
    let problems = from_file("node = 3\n").unwrap_err();
    assert_eq!(problems, "waltz.toml:1: node is a section; write [node] above its keys");
}

#[test]
fn variables_that_nobody_knows_are_refused() {
    let environment = variables([
        ("WALTZ_NODE__LISEN", "127.0.0.1:1"),
        ("WALTZ_NODE__ID", "x"),
        ("WALTZ_CLUSTER__NAME", ""),
        ("WALTZ_SERVER", "127.0.0.1:1"),
        ("WALTZ_LOG", "info,=x=y"),
    ]);
    let problems = load(None, environment, &Flags::default()).unwrap_err().to_string();
    let expected = "WALTZ_NODE__LISEN: unknown configuration variable; did you mean \
        WALTZ_NODE__LISTEN?\nWALTZ_NODE__ID: node.id:";
    assert!(problems.starts_with(expected), "{problems}");
    assert!(problems.contains("WALTZ_LOG: log.filter: "), "{problems}");
    assert_eq!(problems.lines().count(), 3, "{problems}");
}

#[test]
fn a_file_that_is_not_there_is_named() {
    let path = Path::new("/nowhere/waltz.toml");
    let problems = load(Some(path), no_variables(), &Flags::default()).unwrap_err().to_string();
    assert!(problems.starts_with("/nowhere/waltz.toml: could not be read: "), "{problems}");
}

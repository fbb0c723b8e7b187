//! A seeded property test: awkward text goes into every name, label and parameter of a real node. No output may
//! contain it unescaped, and JSON has to return it unchanged. `WALTZ_TEST_SEED` chooses other texts.

mod commands;
mod requests;
mod texts;

use std::fs::File;
use std::path::PathBuf;

use serde_json::Value;
use tempfile::TempDir;
use texts::{MARKER, Texts, assert_escaped, outside_quotes};
use waltz_core::access::TokenHash;

use crate::support::Node;

const TOKEN: &str = "the-token-of-an-admin";

/// A node whose own names and files have awkward text. Callers without [`TOKEN`] are readers.
struct Site {
    node: Node,
    directory: TempDir,
    data: PathBuf,
    region: String,
    zone: String,
}

impl Site {
    fn start(texts: &mut Texts, log_format: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let comment = texts.next().replace(['\n', '\r'], "");
        let tokens = format!("admin {} # {comment}\n", TokenHash::of(TOKEN));
        std::fs::write(path("tokens"), tokens).unwrap();
        std::fs::write(path("token"), TOKEN).unwrap();
        let cluster = texts.next();
        let region = texts.next();
        let zone = texts.next();
        let flags = [
            &format!("--cluster={cluster}"),
            &format!("--region={region}"),
            &format!("--zone={zone}"),
            &format!("--tokens={}", path("tokens").display()),
            &format!("--flight-recorder={}", path("recordings").display()),
            &format!("--log-format={log_format}"),
            "--log-filter=debug",
            "--allow-anyone=reader",
            "--partitions=1",
            "--http=0",
            "--health=0",
        ];
        let data = path(&texts.next());
        let log = File::create(path("log")).unwrap();
        let node = Node::start_logging(&data, &flags, log.into());
        Self { node, directory, data, region, zone }
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Stops the node, and returns its log.
    fn stop(&mut self) -> String {
        assert_eq!(self.node.stop(), Some(0));
        assert_escaped("the node's log", &std::fs::read(self.path("log")).unwrap())
    }
}

/// The texts for one test. The seed is in the test's output, which is shown if the test fails.
#[expect(clippy::print_stderr, reason = "the test harness captures it")]
fn texts(offset: u64) -> Texts {
    let seed = std::env::var("WALTZ_TEST_SEED").map_or(Ok(1), |seed| seed.parse::<u64>());
    let seed = seed.expect("WALTZ_TEST_SEED is a number");
    eprintln!("repeat this with WALTZ_TEST_SEED={seed}");
    Texts::new(seed.wrapping_mul(2).wrapping_add(offset))
}

/// Checks that names appear in audit lines, and only within quotes.
fn assert_names_are_quoted<'a>(messages: impl Iterator<Item = &'a str>) {
    let named = messages.filter(|message| message.contains("audit:") && message.contains(MARKER));
    let named: Vec<_> = named.collect();
    for verb in ["asks to", "refused"] {
        assert!(named.iter().any(|message| message.contains(verb)), "no {verb:?} in {named:?}");
    }
    for message in named {
        assert!(!outside_quotes(message).contains(MARKER), "a name is unquoted in {message:?}");
    }
}

#[test]
fn commands_recordings_and_the_text_log_escape_it() {
    let mut texts = texts(0);
    let mut site = Site::start(&mut texts, "text");
    commands::store_and_read_back(&site, &mut texts);
    commands::change_the_cluster(&site, &mut texts);
    commands::fail_with_wrong_arguments(&site, &mut texts);
    commands::replay(&site);
    assert_names_are_quoted(site.stop().lines());
    commands::read_the_disk(&site);
}

#[test]
fn http_metrics_and_the_json_log_escape_it() {
    let mut texts = texts(1);
    let mut site = Site::start(&mut texts, "json");
    for _ in 0..4 {
        requests::store_and_read_back(&site, &mut texts);
    }
    requests::fill_every_parameter(&site, &mut texts);
    requests::fill_every_field(&site, &mut texts);
    commands::change_the_cluster(&site, &mut texts);
    let log = site.stop();
    let events: Vec<Value> =
        log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    assert_names_are_quoted(events.iter().filter_map(|event| event["message"].as_str()));
}

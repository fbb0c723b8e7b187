//! Tests SIGHUP: a node reads its certificates, tokens, rules and log filter again.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;

use crate::support::{Node, WALTZ, stdout, wait_until, waltz};

/// Makes a token; the line that nodes know it by.
fn token(role: &str, file: &Path) -> String {
    let made = stdout(&waltz(["token", role, "--json"]));
    let made: serde_json::Value = serde_json::from_str(&made).unwrap();
    std::fs::write(file, made["token"].as_str().unwrap()).unwrap();
    made["line"].as_str().unwrap().to_owned()
}

/// Whether a record can be appended with a token.
fn appends(node: &Node, token: &Path) -> bool {
    let token = format!("--token-file={}", token.display());
    node.run(["append", "--partition=0", "--data=text", &token]).status.success()
}

fn follow(node: &Node, token: &Path) -> Child {
    Command::new(WALTZ)
        .args(["feed", "--partition=0", "--follow", "--count=2"])
        .args([format!("--server={}", node.address), format!("--token-file={}", token.display())])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

#[test]
fn tokens_rules_and_the_filter_are_read_again_and_no_connection_ends() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let [reader, former, latter] = ["reader", "former", "latter"].map(at);
    let reads = token("reader", &reader);
    let [one, other] = [&former, &latter].map(|file| token("writer", file));
    std::fs::write(at("tokens"), format!("{reads}\n{one}\n")).unwrap();
    let settings = |filter: &str| {
        let tokens = at("tokens");
        let text = format!("[access]\ntokens = {tokens:?}\n[log]\nfilter = {filter:?}\n");
        std::fs::write(at("waltz.toml"), text).unwrap();
    };
    settings("info");
    let config = format!("--config={}", at("waltz.toml").display());
    let log = File::create(at("log")).unwrap();
    let node = Node::start_logging(&at("data"), &[config.as_str()], log.into());
    let logged = |text: &str| std::fs::read_to_string(at("log")).unwrap().contains(text);

    assert!(appends(&node, &former) && !appends(&node, &latter));
    let mut feed = follow(&node, &reader);
    let mut fed = BufReader::new(feed.stdout.take().unwrap()).lines();
    fed.next().expect("a header").unwrap();
    fed.next().expect("the first record").unwrap();

    // What is wrong is reported, and the former stays.
    std::fs::write(at("tokens"), "writer nonsense\n").unwrap();
    node.signal(Signal::HUP);
    wait_until(|| logged("keeping the previous ones"), "the node says what is wrong");
    assert!(appends(&node, &former) && !appends(&node, &latter));

    std::fs::write(at("tokens"), format!("{reads}\n{other}\n")).unwrap();
    settings("warn");
    node.signal(Signal::HUP);
    wait_until(|| appends(&node, &latter), "another token counts");
    assert!(!appends(&node, &former));
    settings("info,other=debug");
    node.signal(Signal::HUP);
    wait_until(|| logged("filter is info,other=debug"), "the node says more again");
    assert!(!logged("filter is warn"), "it was to say less");
    fed.next().expect("the feed goes on").unwrap();
    assert!(feed.wait().unwrap().success());
}

#[test]
fn a_feed_ends_when_its_token_is_taken_back() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let [reader, writer] = ["reader", "writer"].map(|role| (token(role, &at(role)), at(role)));
    std::fs::write(at("tokens"), format!("{}\n{}\n", reader.0, writer.0)).unwrap();
    let tokens = format!("--tokens={}", at("tokens").display());
    let log = File::create(at("log")).unwrap();
    let node = Node::start_logging(&at("data"), &[&tokens], log.into());
    assert!(appends(&node, &writer.1));
    let mut feed = follow(&node, &reader.1);
    let mut fed = BufReader::new(feed.stdout.take().unwrap()).lines();
    fed.next().expect("a header").unwrap();
    fed.next().expect("the first record").unwrap();
    std::fs::write(at("tokens"), writer.0).unwrap();
    node.signal(Signal::HUP);
    wait_until(
        || {
            std::fs::read_to_string(at("log"))
                .unwrap()
                .contains("audit: turned the bearer of token")
        },
        "the client is turned away",
    );
    assert!(appends(&node, &writer.1), "others may what they might");
    assert!(fed.next().is_none(), "it has lost its role");
    let ended = feed.wait_with_output().unwrap();
    let error = String::from_utf8_lossy(&ended.stderr);
    assert!(!ended.status.success() && error.contains("gives no role to this token"), "{error}");
}

/// Whether a caller without a token is refused both as an admin and as a writer.
fn refuses_anonymous_callers(node: &Node) -> bool {
    let created = node.run(["admin", "log", "create", "orders"]);
    let appended = node.run(["append", "--partition=0", "--data=text"]);
    [created, appended].iter().all(|output| output.status.code() == Some(5))
}

#[test]
fn a_tokens_file_without_tokens_admits_nobody() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let line = token("admin", &at("admin"));
    std::fs::write(at("tokens"), "").unwrap();
    let tokens = format!("--tokens={}", at("tokens").display());
    let log = File::create(at("log")).unwrap();
    let node = Node::start_logging(&at("data"), &[&tokens], log.into());
    assert!(refuses_anonymous_callers(&node) && !appends(&node, &at("admin")));
    assert!(std::fs::read_to_string(at("log")).unwrap().contains("lists no token"));

    std::fs::write(at("tokens"), &line).unwrap();
    node.signal(Signal::HUP);
    wait_until(|| appends(&node, &at("admin")), "the token is accepted");
    std::fs::write(at("tokens"), format!("\u{feff}# {line}\r\n\r\n")).unwrap();
    node.signal(Signal::HUP);
    wait_until(|| !appends(&node, &at("admin")), "the last token is revoked");
    assert!(refuses_anonymous_callers(&node));
}

#[test]
fn a_reload_never_turns_access_control_off() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let [first, second] = ["first", "second"].map(|name| token("writer", &at(name)));
    std::fs::write(at("tokens"), &first).unwrap();
    std::fs::write(at("waltz.toml"), format!("[access]\ntokens = {:?}\n", at("tokens"))).unwrap();
    let config = format!("--config={}", at("waltz.toml").display());
    let log = File::create(at("log")).unwrap();
    let node = Node::start_logging(&at("data"), &[&config], log.into());
    let logged = |text: &str| std::fs::read_to_string(at("log")).unwrap().matches(text).count();
    let reload = || {
        let before = logged("reloaded certificates");
        node.signal(Signal::HUP);
        wait_until(|| logged("reloaded certificates") > before, "the node has reloaded");
    };

    for cut_short in ["", "[access]\n", "[access]\nadmins = []\ninsecure = true\n"] {
        std::fs::write(at("waltz.toml"), cut_short).unwrap();
        reload();
        assert!(refuses_anonymous_callers(&node) && appends(&node, &at("first")), "{cut_short:?}");
    }
    // The log counts repeated errors instead of writing each.
    assert!(logged("no access rule left") > 0);

    // The tokens file of the rules in force is still read.
    std::fs::write(at("tokens"), &second).unwrap();
    reload();
    wait_until(|| appends(&node, &at("second")), "the token is replaced");
    assert!(!appends(&node, &at("first")));

    for missing in ["tokens", "waltz.toml"] {
        std::fs::remove_file(at(missing)).unwrap();
        reload();
        assert!(refuses_anonymous_callers(&node) && appends(&node, &at("second")), "{missing}");
    }
}

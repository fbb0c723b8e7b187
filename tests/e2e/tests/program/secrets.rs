//! Plants secrets wherever the program accepts one, and searches all of its outputs and files for them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use waltz_core::access::TokenHash;
use waltz_s3_server::S3Server;

use crate::health::get;
use crate::http::asking::ask;
use crate::security::Authority;
use crate::support::{Node, WALTZ, assert_fails, stdout};

/// Every planted secret contains this text.
const PLANTED: &str = "5ec2e75ec2e7";
const ARCHIVE: &str = "s3://id5ec2e75ec2e7:5ec2e75ec2e7@backups/waltz?token=5ec2e75ec2e7";

/// A token in the format of `waltz token`.
fn token(last_digit: u8) -> String {
    format!("{PLANTED}{last_digit:052}")
}

#[track_caller]
fn assert_clean(what: &str, bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    // `Debug` prints bytes as a list of numbers.
    let numbers = format!("{:?}", PLANTED.as_bytes()).replace(['[', ']'], "");
    let leak = text.lines().find(|line| line.contains(PLANTED) || line.contains(&numbers));
    assert_eq!(leak, None, "{what} contains a secret");
}

/// The variables for a store on loopback, with a password in its endpoint.
fn variables(store: &S3Server) -> Vec<(String, String)> {
    let plant = |value: String| value.replace("http://", &format!("http://user:{PLANTED}@"));
    store.variables().into_iter().map(|(name, value)| (name, plant(value))).collect()
}

/// Runs a command, and asserts that it prints no secret.
#[track_caller]
fn run(variables: &[(String, String)], args: &[&str]) -> Output {
    let output = Command::new(WALTZ).args(args).envs(variables.iter().cloned()).output().unwrap();
    assert_clean(
        &format!("the output of {args:?}"),
        &[&output.stdout[..], &output.stderr].concat(),
    );
    output
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

#[track_caller]
fn wait_for_line(log: &Path, text: &str) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !fs::read_to_string(log).unwrap().contains(text) {
        assert!(Instant::now() < deadline, "the log does not say {text:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_running_node_writes_no_secret_and_its_recording_replays() {
    let given = tempfile::tempdir().unwrap();
    let written = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        fs::write(given.path().join(name), text).unwrap();
        given.path().join(name).display().to_string()
    };
    let valid = token(1);
    let unknown = token(2);
    let tokens = file("tokens", &format!("admin {}\n", TokenHash::of(&valid)));
    let log = written.path().join("log");
    let recordings = written.path().join("recordings");
    let node = Node::start_logging(
        &written.path().join("data"),
        &[
            &format!("--tokens={tokens}"),
            &format!("--flight-recorder={}", recordings.display()),
            "--partitions=1",
            "--log-filter=trace",
            "--http=0",
            "--health=0",
        ],
        File::create(&log).unwrap().into(),
    );
    let server = format!("--server={}", node.address);
    let trace = [("WALTZ_LOG".to_owned(), "trace".to_owned())];
    for (token, code, status) in [(&valid, 0, 200), (&unknown, 5, 401)] {
        let flag = format!("--token-file={}", file("token", token));
        let append = ["append", "--partition=0", "--data=text", "--timeout=60s", &server, &flag];
        assert_eq!(run(&trace, &append).status.code(), Some(code));
        let bearer = format!("Bearer {token}");
        let cookie = format!("waltz-token={token}");
        for header in [("Authorization", bearer.as_str()), ("Cookie", cookie.as_str())] {
            let answer = ask(node.http.as_ref().unwrap(), "GET /v1/status", &[header], b"");
            assert_eq!(answer.status, status);
            assert_clean("an HTTP body", &answer.body);
            assert_clean("an HTTP header", format!("{:?}", answer.headers).as_bytes());
        }
    }
    assert_clean("/metrics", get(&node, "/metrics").1.as_bytes());
    node.signal(Signal::USR1);
    wait_for_line(&log, "run `waltz replay` on it");
    drop(node);

    let recording = files(&recordings).remove(0).display().to_string();
    let replayed = stdout(&run(&[], &["replay", &recording]));
    assert!(replayed.contains("Authenticate"), "the recording has the requests with tokens");
    assert!(replayed.trim_end().ends_with("all as recorded"), "{replayed}");
    let page = written.path().join("page.html").display().to_string();
    assert!(run(&[], &["replay", &recording, "--html", &page]).status.success());
    for path in files(written.path()) {
        // Journal segments are large, and `grep` is optimized.
        let found = Command::new("grep").args(["-qF", PLANTED]).arg(&path).status().unwrap();
        assert_eq!(found.code(), Some(1), "{} contains a secret", path.display());
    }
}

#[test]
fn keys_in_an_archive_url_or_endpoint_are_never_shown() {
    let directory = tempfile::tempdir().unwrap();
    let store = S3Server::start().unwrap();
    store.create_bucket("backups").unwrap();
    let variables = variables(&store);
    let log = directory.path().join("log");
    let archive = format!("--archive={ARCHIVE}");
    let node = Node::start_in(
        &variables,
        &directory.path().join("data"),
        &[&archive, "--archive-keep=all", "--partitions=1", "--log-filter=trace", "--health=0"],
        File::create(&log).unwrap().into(),
    );
    wait_for_line(&log, "this node writes what it serves to the archive");
    assert_clean("/metrics", get(&node, "/metrics").1.as_bytes());
    drop(node);
    assert_clean("the log", &fs::read(&log).unwrap());

    let shown = stdout(&run(&variables, &["config", "show", &archive]));
    assert!(shown.contains("s3://***@backups/waltz?***"), "{shown}");
    run(&variables, &["config", "show", "--json", &archive]);
    assert!(run(&variables, &["archive", "list", ARCHIVE]).status.success());
    let missing = ARCHIVE.replace("backups", "missing");
    assert_fails(&run(&variables, &["archive", "list", &missing]), 1, "s3://missing/waltz");
    let surplus = run(&variables, &["archive", "list", ARCHIVE, ARCHIVE]);
    assert_fails(&surplus, 2, "unexpected argument");
    for malformed in ["s3://id:a/KEY@backups", "s3://id:/KEY@backups", "ftp://id:KEY@127.0.0.1"] {
        let url = malformed.replace("KEY", PLANTED);
        assert_fails(&run(&variables, &["archive", "list", &url]), 1, "names no archive");
        assert_fails(
            &run(&variables, &["config", "show", "--archive", &url]),
            2,
            "names no archive",
        );
    }
}

#[test]
fn errors_and_help_do_not_quote_a_misplaced_secret() {
    let authority = Authority::new("ours");
    let token = token(1);
    let check = |text: String, expected: &str| {
        let path = authority.path().join("waltz.toml");
        fs::write(&path, text).unwrap();
        let said = stdout(&run(&[], &["config", "check", path.to_str().unwrap()]));
        assert!(said.contains(expected), "{said}");
    };
    for address in ["etcd://user:a,KEY@127.0.0.1:1", "user:KEY@127.0.0.1:1"] {
        let address = address.replace("KEY", PLANTED);
        let shown = run(&[], &["config", "show", "--coordinator", &address]);
        assert_fails(&shown, 2, "--coordinator-password-file");
        check(format!("[cluster]\ncoordinator = {address:?}"), "--coordinator-password-file");
    }
    let etcd = "[cluster]\ncoordinator = \"etcd://127.0.0.1:1\"\n[coordinator_login]";
    let password = authority.path().join("password");
    fs::write(&password, PLANTED).unwrap();
    check(
        format!("{etcd}\nuser = \"a:{PLANTED}\"\npassword_file = {password:?}"),
        "is not a valid coordinator user",
    );

    let tokens = authority.path().join("tokens");
    fs::write(&tokens, format!("{token} {}", TokenHash::of(&token))).unwrap();
    check(format!("[access]\ntokens = {tokens:?}"), "is not a role");

    // A key that has lost its line breaks: first in its file, then in place of the file's name.
    authority.flags("node");
    let key = format!("-----BEGIN PRIVATE KEY----- {PLANTED} -----END PRIVATE KEY-----");
    let [ca, certificate, key_file] =
        ["ca.pem", "node.pem", "node.key"].map(|name| authority.path().join(name));
    fs::write(&key_file, &key).unwrap();
    let tls = format!("[tls]\nauthorities = {ca:?}\ncertificate = {certificate:?}");
    check(format!("{tls}\nkey = {key_file:?}"), "has no usable private key");
    check(format!("{tls}\nkey = {key:?}"), "could not read ***");
    assert!(run(&[], &["config", "show", &format!("--tls-key={key}")]).status.success());

    let server = format!("user:{PLANTED}@127.0.0.1:1");
    assert_fails(&run(&[], &["status", "--server", &server]), 2, "user name or password");
    let status = ["status", "--server=127.0.0.1:1", "--token-file", &token];
    assert_fails(&run(&[], &status), 2, "--token-file");
    let variables = [("WALTZ_SERVER", server), ("WALTZ_TOKEN_FILE", token), ("WALTZ_TLS_KEY", key)];
    let variables = variables.map(|(name, value)| (name.to_owned(), value));
    assert!(run(&variables, &["status", "--help"]).status.success());
}

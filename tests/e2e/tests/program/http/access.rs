//! Tests HTTP access control: tokens and roles, TLS, and cross-site requests.

use std::process::{Command, Output};
use std::time::{Duration, Instant};

use serde_json::json;

use super::asking::{Events, ask, begin, get, post};
use crate::security::Authority;
use crate::support::{Node, WALTZ, json_lines, waltz};

const APPEND: &str = "POST /v1/partitions/0/transactions";
const READ: &str = "GET /v1/partitions/0/transactions";

/// Makes a token of a role, and the line by which nodes know it.
fn token(role: &str) -> (String, String) {
    printed_token(&waltz(["token", role, "--json"]))
}

/// The header value and the line for the file of tokens, from the output of `waltz token --json`.
pub(super) fn printed_token(output: &Output) -> (String, String) {
    let made = json_lines(output).remove(0);
    let text = |name: &str| made[name].as_str().unwrap().to_owned();
    (format!("Bearer {}", text("token")), text("line"))
}

#[test]
fn a_token_gives_its_role_and_nobody_else_has_any() {
    let data = tempfile::tempdir().unwrap();
    let (reader, for_reader) = token("reader");
    let (writer, for_writer) = token("writer");
    let tokens = data.path().join("tokens");
    std::fs::write(&tokens, format!("{for_reader}\n{for_writer}\n")).unwrap();
    let flag = format!("--tokens={}", tokens.display());
    let node = Node::start(&data.path().join("node"), &["--http=0", &flag]);
    let address = node.http.as_deref().unwrap();
    let status = |request: &str, token: &str| {
        let headers = [("Authorization", token), ("Content-Type", "application/octet-stream")];
        ask(address, request, &headers, b"x").status
    };
    assert_eq!(status(APPEND, &writer), 201);
    assert_eq!(status(APPEND, &reader), 403);
    assert_eq!(status(READ, &reader), 200);
    for request in [APPEND, READ, "GET /v1/status", "GET /v1/partitions/0/feed"] {
        assert_eq!(status(request, "Bearer guess"), 401, "{request}");
    }
    let unknown = get(address, "/v1/status");
    assert!(unknown.of_status(401)["error"].as_str().unwrap().contains("Authorization: Bearer"));
    assert_eq!(unknown.headers["www-authenticate"], "Bearer");
    // A page keeps it in a cookie, as it can't add headers to a feed.
    let cookie = format!("waltz-token={}", writer.split_once(' ').unwrap().1);
    let with_cookie = |request: &str| {
        let headers = [("Cookie", cookie.as_str()), ("Content-Type", "application/octet-stream")];
        ask(address, request, &headers, b"x").status
    };
    assert_eq!((with_cookie(READ), with_cookie(APPEND)), (200, 401));
}

#[test]
fn a_token_that_was_taken_back_is_refused() {
    let data = tempfile::tempdir().unwrap();
    let (taken, for_taken) = token("writer");
    let (_, other) = token("reader");
    let tokens = data.path().join("tokens");
    std::fs::write(&tokens, for_taken).unwrap();
    let flag = format!("--tokens={}", tokens.display());
    let node = Node::start(&data.path().join("node"), &["--http=0", &flag]);
    let address = node.http.as_deref().unwrap();
    let read = || ask(address, READ, &[("Authorization", taken.as_str())], b"").status;
    assert_eq!(read(), 200);
    std::fs::write(&tokens, other).unwrap();
    node.signal(rustix::process::Signal::HUP);
    // The node reads its files in its own time, and the first to ask after that waits for an answer.
    let answers: Vec<_> =
        std::iter::repeat_with(read).take_while(|status| *status != 401).collect();
    assert!(answers.iter().all(|status| matches!(status, 200 | 503)), "{answers:?}");
}

/// What comes after the token was taken back is in the feed of the other reader only.
#[test]
fn a_feed_ends_when_its_token_is_taken_back_and_others_go_on() {
    let data = tempfile::tempdir().unwrap();
    let [(taken, for_taken), (kept, for_kept), (writer, for_writer)] =
        ["reader", "reader", "writer"].map(token);
    let tokens = data.path().join("tokens");
    std::fs::write(&tokens, format!("{for_taken}\n{for_kept}\n{for_writer}\n")).unwrap();
    let flag = format!("--tokens={}", tokens.display());
    let node = Node::start(&data.path().join("node"), &["--http=0", &flag]);
    let address = node.http.as_deref().unwrap();
    let append = || {
        let kind = ("Content-Type", "application/octet-stream");
        ask(address, APPEND, &[("Authorization", &writer), kind], b"x").of_status(201);
    };
    append();
    let open = |token: &str| {
        let headers = [("Authorization", token), ("Accept", "application/x-ndjson")];
        let (status, _, lines) =
            begin(address, "GET /v1/partitions/0/feed", &headers, b"").unwrap();
        assert_eq!(status, 200);
        let lines = std::io::BufRead::lines(lines).map_while(Result::ok);
        let mut lines = lines.filter(|line| !line.is_empty());
        assert!(lines.next().unwrap().contains("\"id\":0"));
        lines
    };
    let mut ended = open(&taken);
    let mut going_on = open(&kept);
    std::fs::write(&tokens, format!("{for_kept}\n{for_writer}\n")).unwrap();
    node.signal(rustix::process::Signal::HUP);
    let asked = Instant::now();
    let end = ended.next().expect("it says why it ends");
    assert!(end.contains("\"failed\"") && end.contains("gives no role to this token"), "{end}");
    assert!(asked.elapsed() < Duration::from_secs(20), "{:?}", asked.elapsed());
    append();
    assert!(going_on.next().unwrap().contains("\"id\":1"));
    assert_eq!(ended.next(), None);
}

#[test]
fn a_page_of_another_site_can_do_nothing() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--http-host=waltz.example"]);
    let address = node.http.as_deref().unwrap();
    let status = |headers: &[(&str, &str)]| {
        let kind = ("Content-Type", "application/octet-stream");
        ask(address, APPEND, &[headers, &[kind]].concat(), b"x").status
    };
    assert_eq!(status(&[("Host", "waltz.example")]), 201);
    assert_eq!(status(&[("Host", "evil.example")]), 421);
    assert_eq!(status(&[("Origin", "http://evil.example")]), 403);
    assert_eq!(status(&[("Origin", &format!("http://{address}"))]), 201);
    assert_eq!(status(&[("Sec-Fetch-Site", "cross-site")]), 403);
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    assert_eq!(ask(address, APPEND, &form, b"x").status, 415);
    let page = get(address, "/v1/partitions/0/transactions").of_status(200);
    assert_eq!(page["newest"], "1", "nothing else was appended");
}

#[test]
fn the_interface_is_there_when_it_is_asked_for_and_never_open_by_accident() {
    let data = tempfile::tempdir().unwrap();
    assert_eq!(Node::start(data.path(), &[]).http, None);
    let serve = |flags: &[&str]| {
        let data = format!("--data={}", data.path().display());
        let mut program = Command::new(WALTZ);
        program.args(["serve", &data, "--listen=127.0.0.1:0"]).args(flags);
        let output = program.output().unwrap();
        assert!(!output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    let open = serve(&["--http=0.0.0.0:0"]);
    assert!(open.contains("0.0.0.0:0 is not on loopback"), "{open}");
    let ours = Authority::new("ours");
    let flags = ours.flags("node");
    let flags: Vec<_> = flags.iter().map(String::as_str).chain(["--http=0"]).collect();
    let certified = serve(&flags);
    assert!(certified.contains("--tls-clients optional"), "{certified}");
}

#[test]
fn it_speaks_tls_as_its_node_does() {
    let ours = Authority::new("ours");
    check_tls(&ours, &ours, &[]);
}

#[test]
fn it_can_have_a_certificate_of_an_authority_that_browsers_know() {
    let public = Authority::new("public");
    let _ = public.flags("www");
    let [certificate, key] = ["www.pem", "www.key"].map(|name| public.path().join(name));
    let flags =
        [format!("--http-cert={}", certificate.display()), format!("--http-key={}", key.display())];
    check_tls(&Authority::new("ours"), &public, &flags);
}

/// Appends over HTTPS as a client that trusts one authority, to a node of another or the same one. Python's standard
/// library is the client: the test's own speaks no TLS.
fn check_tls(ours: &Authority, trusted: &Authority, more: &[String]) {
    let (token, line) = token("writer");
    std::fs::write(ours.path().join("tokens"), line).unwrap();
    let mut flags = ours.flags("node");
    flags.extend(["--http=0", "--tls-clients=optional"].map(str::to_owned));
    flags.push(format!("--tokens={}", ours.path().join("tokens").display()));
    flags.extend_from_slice(more);
    let flags: Vec<_> = flags.iter().map(String::as_str).collect();
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &flags);
    let program = "
import ssl, sys, urllib.request
address, authority, token = sys.argv[1:]
context = ssl.create_default_context(cafile=authority)
headers = {'Authorization': token, 'Content-Type': 'application/octet-stream'}
url = f'https://{address}/v1/partitions/0/transactions'
with urllib.request.urlopen(urllib.request.Request(url, b'x', headers), context=context) as answer:
    print(answer.status)
";
    let output = Command::new("python3")
        .args(["-c", program, node.http.as_deref().unwrap()])
        .arg(trusted.path().join("ca.pem"))
        .arg(token)
        .output()
        .expect("this test needs python3");
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "201\n", "{error}");
}

#[test]
fn a_node_has_so_many_feeds_and_answers_others_beside_them() {
    let data = tempfile::tempdir().unwrap();
    // With so few files there are five connections, three of which may be feeds.
    let node = Node::start_with_files(80, data.path(), &["--http=0"]);
    let address = node.http.as_deref().unwrap();
    let feed = "/v1/partitions/0/feed";
    let mut feeds: Vec<_> = (0..3).map(|_| Events::open(address, feed, "").unwrap()).collect();
    // One more is told to come back, which a browser would not do after an error.
    assert_eq!(Events::open(address, feed, "").unwrap().next(), None);
    post(address, 0, &json!({"data": "x"})).of_status(201);
    for feed in &mut feeds {
        assert_eq!(feed.next().unwrap().id, "0");
    }
}

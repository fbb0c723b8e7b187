//! Checks that `openapi.json` states a bound for everything in a request, that a node enforces those bounds, and
//! that oversized requests cost it little.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use serde_json::{Value, json};
use waltz_client::ClientConfig;

use super::asking::{Events, ask, begin, get, post};
use super::description::{Operation, example, resolved};
use super::entities::create_counter;
use crate::support::Node;

const JSON: (&str, &str) = ("Content-Type", "application/json");
const BARE: (&str, &str) = ("Content-Type", "application/octet-stream");
/// Nearly the longest query and body that a node takes by default.
const QUERY_BYTES: usize = 60_000;
const BODY_BYTES: usize = 2_100_000;

fn assert_bounded(schema: &Value, place: &str) {
    let schema = resolved(schema);
    if let Some(choices) = schema["oneOf"].as_array() {
        return choices.iter().for_each(|choice| assert_bounded(choice, place));
    }
    let has = |keyword: &str| schema.get(keyword).is_some();
    let is_bounded = match schema["type"].as_str() {
        Some("string") => has("maxLength") || has("enum"),
        Some("integer") => has("minimum") && has("maximum"),
        Some("array") => has("maxItems") && has("items"),
        Some("object") => has("maxProperties") || schema["additionalProperties"] == false,
        // Raw JSON is never parsed into a tree, so the body's size bounds it.
        None => has("x-raw-json"),
        kind => kind == Some("boolean"),
    };
    assert!(is_bounded, "{place} has no bound");
    let nested = [&schema["items"], &schema["additionalProperties"]];
    nested.into_iter().filter(|one| one.is_object()).for_each(|one| assert_bounded(one, place));
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        assert_bounded(property, &format!("{place}.{name}"));
    }
}

#[test]
fn every_parameter_and_body_has_a_stated_bound() {
    for Operation { method, path, spec, parameters } in Operation::all() {
        for parameter in parameters {
            assert_bounded(
                &parameter["schema"],
                &format!("{method} {path}: {}", parameter["name"]),
            );
        }
        let Some(body) = spec.get("requestBody") else { continue };
        assert!(body["x-max-bytes"].is_u64(), "the body of {method} {path} has no bound");
        for content in body["content"].as_object().unwrap().values() {
            assert_bounded(&content["schema"], &format!("{method} {path}: body"));
        }
    }
}

/// A node with a transaction in the logs `default` and `orders`.
struct Subject {
    node: Node,
    address: String,
    _data: tempfile::TempDir,
}

impl Subject {
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
        let address = node.http.clone().unwrap();
        let made = node.run(["admin", "log", "create", "orders", "--partitions=1"]);
        assert!(made.status.success(), "{made:?}");
        for log in ["default", "orders"] {
            let request = format!("POST /v1/logs/{log}/partitions/0/transactions?append=seat:1");
            ask(&address, &request, &[BARE], b"first").of_status(201);
        }
        Self { node, address, _data: data }
    }

    /// The most memory that the node has had since the peak was reset, in bytes.
    fn peak_memory(&self) -> usize {
        let status = std::fs::read_to_string(self.node.proc_file("status")).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<usize>().unwrap() << 10
    }

    /// The processor time that the node has used, in clock ticks.
    fn processor_time(&self) -> u64 {
        let stat = std::fs::read_to_string(self.node.proc_file("stat")).unwrap();
        let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
        // `utime` and `stime`
        fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
    }

    /// Sends a request, and checks that the node's memory grows by at most ten times its size plus 16 MiB until
    /// the answer begins. Returns the status.
    fn measure(&self, what: &str, request: &str, header: (&str, &str), body: &[u8]) -> u16 {
        std::fs::write(self.node.proc_file("clear_refs"), "5").unwrap();
        let before = self.peak_memory();
        let answer = begin(&self.address, request, &[header], body);
        let status = answer.unwrap_or_else(|error| panic!("{what}: {error}")).0;
        let grown = self.peak_memory().saturating_sub(before);
        let size = request.len() + header.1.len() + body.len();
        assert!(grown <= 10 * size + (16 << 20), "{what}: {size} bytes took {grown} ({status})");
        assert!(status < 500, "{what}: {status}");
        status
    }

    /// As [`Self::measure`], for a valid request with more parameters.
    fn measure_parameters(&self, operation: &Operation, given: &[(&str, String)]) -> u16 {
        let Operation { method, path, .. } = operation;
        let names: BTreeSet<_> = given.iter().map(|(name, _)| name).collect();
        let mut given = given.to_vec();
        if !names.contains(&"at") {
            given.push(("at", "0".to_owned()));
        }
        let headers = ["Last-Event-ID", "Idempotency-Key", "If-Match", "If-None-Match"];
        let header = given.iter().find(|(name, _)| headers.contains(name));
        let header = header.map_or(BARE, |(name, value)| (name, value));
        let request = format!("{method} {}", operation.target(&given));
        self.measure(&format!("{method} {path} with {names:?}"), &request, header, b"")
    }
}

/// Lists of values for a parameter that are just over one of its bounds, and otherwise valid.
fn over_the_bounds(schema: &Value) -> Vec<Vec<String>> {
    let mut all = Vec::new();
    if let Some(most) = schema["maxLength"].as_u64() {
        let valid = example(schema);
        all.push(vec!["0".repeat(most as usize + 1 - valid.len()) + valid]);
    }
    if let Some(most) = schema["maximum"].as_u64() {
        all.push(vec![(most + 1).to_string()]);
    }
    if let Some(most) = schema["maxItems"].as_u64() {
        all.push(vec![example(&schema["items"]).to_owned(); most as usize + 1]);
        all.extend(over_the_bounds(&schema["items"]));
    }
    all
}

/// Distinct values of a list parameter that fill half of a query.
fn half_a_query(parameter: &Value) -> impl Iterator<Item = (&str, String)> {
    let name = parameter["name"].as_str().unwrap();
    let valid = example(&parameter["schema"]["items"]);
    let count = QUERY_BYTES / 2 / (name.len() + valid.len() + "=1234&".len());
    (0..count).map(move |number| (name, format!("{number}{valid}")))
}

/// `item` as often as fits in so many bytes, with commas in between.
fn repeated(item: &str, bytes: usize) -> String {
    format!("{item},").repeat((bytes / (item.len() + 1)).saturating_sub(1)) + item
}

/// JSON values of about so many bytes that are expensive to hold, for every place in a schema, each with the name
/// of its place. Everything around that place is taken from the `valid` value.
fn expensive_values(schema: &Value, valid: &Value, bytes: usize) -> Vec<(String, String)> {
    let schema = resolved(schema);
    if let Some(choices) = schema["oneOf"].as_array() {
        return choices.iter().flat_map(|choice| expensive_values(choice, valid, bytes)).collect();
    }
    let mut all = vec![(" as numbers".to_owned(), format!("[{}]", repeated("0", bytes)))];
    if schema["type"] == "string" && bytes > BODY_BYTES / 100 {
        // An error that quotes this character takes six bytes for it.
        all.push((" as DEL".to_owned(), format!("\"{}\"", "\x7f".repeat(bytes))));
        if let Some(text) = schema["example"].as_str() {
            all.push((" repeated".to_owned(), format!("\"{}\"", repeated(text, bytes))));
        }
    }
    if let Some(items) = schema.get("items") {
        let smallest = match resolved(items)["properties"].get("data") {
            Some(_) => r#"{"data":""}"#,
            None if items["type"] == "string" => r#""a=""#,
            None => "{}",
        };
        all.push((" of small items".to_owned(), format!("[{}]", repeated(smallest, bytes))));
        // Where the example shows a valid item, the bytes are spread over a full list whose last item is malformed.
        let count = valid.get(0).and(schema["maxItems"].as_u64()).unwrap_or(1) as usize;
        for (place, item) in expensive_values(items, &valid[0], bytes / count) {
            let last = if count > 1 { "{}" } else { &item };
            all.push((
                format!("[]{place}"),
                format!("[{}{last}]", format!("{item},").repeat(count - 1)),
            ));
        }
    }
    if schema["additionalProperties"].is_object() {
        let members: Vec<_> = (0..bytes / 11).map(|name| format!("\"{name:x}\":\"\"")).collect();
        all.push((" of small members".to_owned(), format!("{{{}}}", members.join(","))));
    }
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        let mut object = valid.clone();
        object[name] = json!("HERE");
        for (place, value) in expensive_values(property, &valid[name], bytes) {
            all.push((format!(".{name}{place}"), object.to_string().replace("\"HERE\"", &value)));
        }
    }
    all
}

#[test]
fn no_query_gets_past_a_bound_or_takes_much_memory() {
    let subject = Subject::start();
    for log in ["default", "orders"] {
        create_counter(ClientConfig::new([subject.node.address.as_str()]).log(log));
    }
    for operation in Operation::all() {
        let Operation { method, path, parameters, .. } = &operation;
        for parameter in parameters {
            let name = parameter["name"].as_str().unwrap();
            for values in over_the_bounds(&parameter["schema"]) {
                let given: Vec<_> = values.into_iter().map(|value| (name, value)).collect();
                let status = subject.measure_parameters(&operation, &given);
                assert!(status >= 400, "{method} {path} takes {name} beyond its bound");
            }
        }
        let lists: Vec<_> =
            parameters.iter().filter(|one| one["schema"]["type"] == "array").collect();
        for (index, first) in lists.iter().enumerate() {
            for second in &lists[index + 1..] {
                let given: Vec<_> = half_a_query(first).chain(half_a_query(second)).collect();
                subject.measure_parameters(&operation, &given);
            }
        }

        // The error about an unknown parameter lists the known ones, which must all be described.
        if ["/status", "/openapi.json"].iter().any(|end| path.ends_with(end)) {
            continue;
        }
        let request = format!("{method} {}&unknown=1", operation.target(&[]));
        let refused = ask(&subject.address, &request, &[BARE], b"").of_status(400);
        let known = refused["error"].as_str().unwrap().split_once("valid parameters: ").unwrap().1;
        let known: BTreeSet<_> = known.split(", ").filter(|name| *name != "none").collect();
        let described = parameters.iter().filter(|one| one["in"] == "query");
        let described = described.map(|one| one["name"].as_str().unwrap()).collect();
        assert_eq!(known, described, "{method} {path}");
    }
}

#[test]
fn no_body_gets_past_its_bound_or_takes_much_memory() {
    let subject = Subject::start();
    let mut schemas = BTreeSet::new();
    for operation in Operation::all() {
        let Some(most) = operation.spec["requestBody"]["x-max-bytes"].as_u64() else { continue };
        let request = format!("{} {}", operation.method, operation.target(&[]));
        let too_long = vec![b' '; most as usize + 1];
        assert_eq!(subject.measure(&request, &request, JSON, &too_long), 413, "{request}");
        let body = operation.json_body();
        // Each route of a log has two paths.
        if !schemas.insert(body["schema"].to_string()) {
            continue;
        }
        let bytes = BODY_BYTES.min(most as usize - 1000);
        for (place, json) in expensive_values(&body["schema"], &body["example"], bytes) {
            subject.measure(&format!("{request}: body{place}"), &request, JSON, json.as_bytes());
        }
    }
}

#[test]
fn feeds_and_searches_take_more_events_and_locks_than_a_query() {
    let Subject { address, .. } = &Subject::start();
    for (event, lock) in [("e7", "other:1"), ("other", "a:7"), ("e7", "a:7")] {
        post(address, 0, &json!({"event": event, "at": 0, "read": [lock], "data": "x"}))
            .of_status(201);
    }
    let pairs: Vec<_> = (0..2500).map(|n| format!("lock=a:{n}&event=e{n}")).collect();
    let pairs = pairs.join("&");
    for text in ["", "x"] {
        let found = get(address, &format!("/v1/partitions/0/search?text={text}&{pairs}"));
        let found = found.of_status(200)["transactions"].clone();
        assert_eq!((&found[0]["id"], &found[1]), (&json!(3), &Value::Null), "{text:?}");
    }
    let mut feed = Events::open(address, &format!("/v1/partitions/0/feed?{pairs}"), "").unwrap();
    assert_eq!(feed.next().unwrap().id, "3");
    get(address, &format!("/v1/partitions/0/transactions?{pairs}")).of_status(400);
}

/// The client sends all of the body before it reads, as most libraries do.
#[test]
fn a_body_that_is_far_too_long_is_answered_with_413() {
    let Subject { address, .. } = &Subject::start();
    let mebibyte = vec![b'x'; 1 << 20];
    for is_chunked in [false, true] {
        for expect in ["", "Expect: 100-continue\r\n"] {
            let (framing, before, after, end) = match is_chunked {
                true => ("Transfer-Encoding: chunked", "100000\r\n", "\r\n", "0\r\n\r\n"),
                false => ("Content-Length: 31457280", "", "", ""),
            };
            let head = format!(
                "POST /v1/partitions/0/transactions HTTP/1.1\r\nHost: {address}\r\n\
                 Content-Type: application/octet-stream\r\n{expect}{framing}\r\n\r\n"
            );
            let chunk = [before.as_bytes(), &mebibyte, after.as_bytes()].concat();
            let mut stream = TcpStream::connect(address).unwrap();
            stream.write_all(head.as_bytes()).unwrap();
            (0..30).try_for_each(|_| stream.write_all(&chunk)).expect(&head);
            stream.write_all(end.as_bytes()).unwrap();
            let mut lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
            // A declared length is refused without asking for the body.
            let is_interim =
                |line: &String| is_chunked && (line.contains(" 100 ") || line.is_empty());
            let status = lines.find(|line| !is_interim(line)).unwrap();
            assert!(status.starts_with("HTTP/1.1 413"), "{head}{status}");
            assert!(lines.any(|line| line == "connection: close"), "{head}");
            if is_chunked && expect.is_empty() {
                let endless = (0..400).try_for_each(|_| stream.write_all(&chunk));
                assert!(endless.is_err(), "the node discards only so much");
            }
        }
    }
}

/// Compares processor time, which does not depend on how busy the machine is.
#[test]
fn naming_hot_locks_stops_when_the_caller_has_left() {
    let subject = Subject::start();
    let address = &subject.address;
    post(address, 0, &json!({"at": "none", "write": ["seat:1"], "data": "x"})).of_status(409);
    let ticks = |names: &str| {
        let before = subject.processor_time();
        get(address, &format!("/v1/hot-locks?{names}")).of_status(200);
        subject.processor_time() - before
    };
    // No name fits, so each is tried with all numbers.
    let alone = ticks("name=a");
    let leaving: Vec<_> = (0..16).map(|_| TcpStream::connect(address).unwrap()).collect();
    for mut stream in &leaving {
        let names = "name=a&".repeat(8);
        write!(stream, "GET /v1/hot-locks?{names} HTTP/1.1\r\nHost: {address}\r\n\r\n").unwrap();
    }
    // This answer takes as many steps as those requests need to begin with the names.
    ticks("");
    drop(leaving);
    let afterwards = ticks("name=a");
    assert!(afterwards <= 5 * alone + 20, "{afterwards} ticks, and {alone} alone");
    let long = ticks(&format!("name={}", "a".repeat(QUERY_BYTES)));
    assert!(long <= 5 * alone + 20, "{long} ticks for a long name, and {alone} for a short one");
}

#[test]
fn a_label_without_a_name_is_refused_wherever_labels_are_taken() {
    let Subject { address, .. } = &Subject::start();
    let refused = |request: &str, header, body: &str| {
        let (status, ..) = begin(address, request, &[header], body.as_bytes()).unwrap();
        assert_eq!(status, 400, "{request} {body}");
    };
    for operation in Operation::all() {
        let method = &operation.method;
        if operation.parameters.iter().any(|parameter| parameter["name"] == "label") {
            for label in ["=web", "%00unless=|"] {
                let target = operation.target(&[("label", label.to_owned())]);
                refused(&format!("{method} {target}"), BARE, "");
            }
        }
        let body = operation.json_body()["example"].to_string();
        if body.contains(r#""data":"#) {
            let body = body.replace(r#""data":"#, r#""event":"sold","labels":{"":"web"},"data":"#);
            refused(&format!("{method} {}", operation.target(&[])), JSON, &body);
        }
    }
}

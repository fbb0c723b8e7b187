//! Runs every kind of caller against every operation in `openapi.json`, and compares the answers with the
//! operation's `x-access` rule. An operation without a rule fails the test.

use serde_json::Value;
use waltz_client::ClientConfig;

use super::access::printed_token;
use super::asking::{ask, begin};
use super::description::Operation;
use super::entities::create_counter;
use crate::support::{Node, waltz};

/// In ascending order of rights.
const ROLES: [&str; 4] = ["none", "reader", "writer", "admin"];

#[derive(Debug)]
struct Caller {
    role: &'static str,
    /// The log that its token is limited to.
    log: Option<&'static str>,
    authorization: Option<String>,
}

impl Caller {
    /// Makes a token, and adds its line to the contents of a file of tokens.
    fn with_token(role: &'static str, log: Option<&'static str>, tokens: &mut String) -> Self {
        let (authorization, line) = printed_token(&match log {
            Some(log) => waltz(["token", role, "--json", "--log", log]),
            None => waltz(["token", role, "--json"]),
        });
        *tokens += &format!("{line}\n");
        Self { role, log, authorization: Some(authorization) }
    }

    fn headers(&self) -> Vec<(&str, &str)> {
        let token = self.authorization.iter().map(|token| ("Authorization", token.as_str()));
        token.chain([("Content-Type", "application/json")]).collect()
    }

    /// The status that the operation's rule refuses this caller with, if it does.
    fn refusal(&self, operation: &Operation) -> Option<u16> {
        let rule = &operation.spec["x-access"];
        let no_rule = format!("{} {} has no rule in `x-access`", operation.method, operation.path);
        let needed = ROLES.iter().position(|role| rule["role"] == *role).expect(&no_rule);
        let log = match rule["scope"].as_str() {
            Some("log") if operation.path.contains("{log}") => Some("orders"),
            Some("log") => Some("default"),
            Some("cluster") => None,
            _ => panic!("{no_rule}"),
        };
        match ROLES.iter().position(|role| *role == self.role).unwrap() {
            _ if needed == 0 => None,
            0 => Some(401),
            held if held >= needed && (self.log.is_none() || self.log == log) => None,
            _ => Some(403),
        }
    }

    /// Sends a valid request. Returns its status, or that of its transaction if it appends many.
    fn send(&self, address: &str, method: &str, operation: &Operation) -> u16 {
        let request = format!("{method} {}", operation.target(&[("wait", "1ms".to_owned())]));
        if method == "HEAD" || operation.path.ends_with("/feed") {
            return begin(address, &request, &self.headers(), b"").unwrap().0;
        }
        let body = operation.json_body().get("example").map(Value::to_string).unwrap_or_default();
        let mut headers = self.headers();
        if method == "POST" && operation.parameters.iter().any(|one| one["name"] == "If-Match") {
            headers.push(("If-Match", "\"0\""));
        }
        let answer = ask(address, &request, &headers, body.as_bytes());
        if answer.status != 200 || method != "POST" {
            return answer.status;
        }
        let told = answer.json();
        assert_ne!(told["done"], false, "{request}: {told}");
        told["results"][0]["status"].as_u64().map_or(200, |status| status as u16)
    }
}

#[test]
fn every_role_is_allowed_or_refused_on_every_route_as_its_rule_says() {
    let data = tempfile::tempdir().unwrap();
    let mut tokens = String::new();
    let mut callers = vec![Caller::with_token("admin", None, &mut tokens)];
    for role in ["reader", "writer"] {
        for log in [None, Some("default"), Some("orders")] {
            callers.push(Caller::with_token(role, log, &mut tokens));
        }
    }
    for authorization in [None, Some("Bearer guess".to_owned())] {
        callers.push(Caller { role: "none", log: None, authorization });
    }
    let too_early = Caller::with_token("writer", Some("planned"), &mut tokens);
    let [tokens_file, admin_file] = ["tokens", "admin"].map(|name| data.path().join(name));
    let admin = &callers[0];
    std::fs::write(&tokens_file, tokens).unwrap();
    std::fs::write(&admin_file, admin.headers()[0].1.strip_prefix("Bearer ").unwrap()).unwrap();
    let flag = format!("--tokens={}", tokens_file.display());
    let node = Node::start(&data.path().join("node"), &["--http=0", "--partitions=2", &flag]);
    let address = node.http.as_deref().unwrap();
    let as_admin = format!("--token-file={}", admin_file.display());
    let made = node.run(["admin", "log", "create", "orders", "--partitions=1", &as_admin]);
    assert!(made.status.success(), "{made:?}");
    let default = "/v1/partitions/0";
    let orders = "/v1/logs/orders/partitions/0";
    for partition in [default, orders, "/v1/partitions/1"] {
        let request = format!("POST {partition}/transactions");
        ask(address, &request, &admin.headers(), br#"{"data": "first"}"#).of_status(201);
    }

    for log in ["default", "orders"] {
        let request = format!("POST /v1/logs/{log}/workers/charge/take?wait=1ms");
        ask(address, &request, &admin.headers(), b"").of_status(200);
        let token = admin.headers()[0].1.strip_prefix("Bearer ").unwrap();
        create_counter(ClientConfig::new([node.address.as_str()]).token(token).log(log));
    }

    let mut appended = 0;
    for caller in &callers {
        for operation in Operation::all() {
            let head = (operation.method == "GET").then_some("HEAD");
            for method in [operation.method.as_str()].into_iter().chain(head) {
                let status = caller.send(address, method, &operation);
                // No job has the receipt or the id of the examples, and no entity has their version or change.
                let allowed = match operation.path {
                    path if path.ends_with("/decisions") => 409..=409,
                    path if path.ends_with("/repairs") => 404..=404,
                    path if path.contains("/entities/") && method == "POST" => 412..=412,
                    path if path.contains("/jobs/") => 409..=409,
                    path if path.ends_with("/park") => 404..=404,
                    _ => 200..=204,
                };
                let expected = caller.refusal(&operation).map_or(allowed, |one| one..=one);
                let Caller { role, log, .. } = caller;
                let path = operation.path;
                assert!(expected.contains(&status), "{role} of {log:?}, {method} {path}: {status}");
                appended += u64::from(status == 201);
            }
        }
    }
    let newest = [default, orders].map(|partition| {
        let page = ask(
            address,
            &format!("GET {partition}/transactions?limit=1000"),
            &admin.headers(),
            b"",
        );
        // Only the records of the worker and the entity have an event.
        page.of_status(200)["transactions"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|one| one["event"].is_null())
            .count() as u64
            - 1
    });
    assert_eq!(newest.iter().sum::<u64>(), appended, "no refused request has appended");

    // This token may not list the logs, and is still told that a retry won't help.
    ask(address, "GET /v1/logs/planned/status", &too_early.headers(), b"").of_status(404);
}

#[test]
fn only_admins_see_the_error_of_a_job() {
    let data = tempfile::tempdir().unwrap();
    let mut tokens = String::new();
    let [reader, writer, admin] =
        ["reader", "writer", "admin"].map(|role| Caller::with_token(role, None, &mut tokens));
    let tokens_file = data.path().join("tokens");
    std::fs::write(&tokens_file, tokens).unwrap();
    let flag = format!("--tokens={}", tokens_file.display());
    let node = Node::start(&data.path().join("node"), &["--http=0", &flag]);
    let address = node.http.as_deref().unwrap();
    let write = |path: &str, body: &[u8]| {
        ask(address, &format!("POST /v1/{path}"), &writer.headers(), body)
    };
    write("partitions/0/transactions", br#"{"event": "placed", "data": ""}"#).of_status(201);
    let taken =
        write("workers/mail/take?event=placed&start=beginning&wait=30s", b"").of_status(200);
    let receipt = taken["jobs"][0]["receipt"].as_str().unwrap();
    let failed = write(&format!("jobs/fail?receipt={receipt}&final=true&error=ada"), b"");
    assert_eq!(failed.status, 204);

    let error_for = |caller: &Caller| {
        let jobs = ask(address, "GET /v1/workers/mail/jobs", &caller.headers(), b"").of_status(200);
        jobs["jobs"][0]["error"].as_str().unwrap().to_owned()
    };
    assert_eq!(error_for(&admin), "ada");
    for error in [&reader, &writer].map(error_for) {
        assert!(error.starts_with("the handler has failed finally; "), "{error}");
    }
}

//! Validates responses against `openapi.json`, and checks that it lists exactly the server's routes.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::Value;

use super::asking::{Answer, ask, get};
use crate::support::Node;

const DESCRIPTION: &str = include_str!("../../../../../server/src/http/openapi.json");
const METHODS: [&str; 4] = ["get", "post", "put", "delete"];

fn description() -> &'static Value {
    static PARSED: LazyLock<Value> =
        LazyLock::new(|| serde_json::from_str(DESCRIPTION).expect("it is JSON"));
    &PARSED
}

/// One method of one path in the description.
#[derive(Debug)]
pub(super) struct Operation {
    /// In capitals.
    pub(super) method: String,
    /// With its placeholders, such as `{partition}`.
    pub(super) path: &'static str,
    pub(super) spec: &'static Value,
    /// Those of the path and those of the method.
    pub(super) parameters: Vec<&'static Value>,
}

impl Operation {
    /// All operations, those of one path in the order of [`METHODS`]. Other tests prove that they are the router's.
    pub(super) fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for (path, described) in description()["paths"].as_object().expect("there are paths") {
            for method in METHODS {
                let Some(spec) = described.get(method) else { continue };
                let parameters =
                    [described, spec].into_iter().filter_map(|of| of["parameters"].as_array());
                let parameters = parameters.flatten().map(resolved).collect();
                all.push(Self { method: method.to_uppercase(), path, spec, parameters });
            }
        }
        all
    }

    /// The path and query of a valid request, about the log `orders` if the path names one. `given` adds
    /// parameters, or replaces those that are required.
    pub(super) fn target(&self, given: &[(&str, String)]) -> String {
        let mut path = self.path.to_owned();
        let mut query = Vec::new();
        for parameter in &self.parameters {
            let name = parameter["name"].as_str().expect("a parameter has a name");
            let values = given.iter().filter(|(known, _)| *known == name);
            let mut values: Vec<_> = values.map(|(_, value)| value.as_str()).collect();
            if values.is_empty() && parameter["required"] == true {
                values.push(example(&parameter["schema"]));
            }
            match parameter["in"].as_str() {
                Some("path") => path = path.replace(&format!("{{{name}}}"), values[0]),
                Some("query") => query.extend(values.iter().map(|value| format!("{name}={value}"))),
                _ => {}
            }
        }
        format!("{path}?{}", query.join("&"))
    }

    /// The description of its JSON body, with `schema` and `example`; null if it has none.
    pub(super) fn json_body(&self) -> &'static Value {
        &self.spec["requestBody"]["content"]["application/json"]
    }
}

/// A valid value of a string or an integer.
pub(super) fn example(schema: &Value) -> &str {
    schema["example"].as_str().unwrap_or("0")
}

/// What a value of the description stands for, if it is a reference; otherwise the value itself.
pub(super) fn resolved(value: &Value) -> &Value {
    resolve(description(), value)
}

/// What a reference stands for.
fn resolve<'a>(description: &'a Value, value: &'a Value) -> &'a Value {
    match value["$ref"].as_str() {
        Some(place) => description.pointer(&place[1..]).unwrap_or_else(|| panic!("no {place}")),
        None => value,
    }
}

fn matches(pattern: &str, path: &str) -> bool {
    let pattern: Vec<_> = pattern.split('/').collect();
    let path: Vec<_> = path.split('/').collect();
    let fits = |(pattern, part): (&&str, &&str)| pattern.starts_with('{') || pattern == part;
    pattern.len() == path.len() && pattern.iter().zip(&path).all(fits)
}

/// Makes sure that an answer is one that is described.
#[track_caller]
pub(crate) fn check(request: &str, answer: &Answer) {
    let description = description();
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let path = path.split('?').next().unwrap();
    let paths = description["paths"].as_object().expect("there are paths");
    let Some((_, described)) = paths.iter().find(|(pattern, _)| matches(pattern, path)) else {
        return assert_eq!(answer.status, 404, "{request} is not described");
    };
    let operation = &described[method.to_lowercase()];
    if operation.is_null() {
        return assert_eq!(answer.status, 405, "{request} is not described");
    }
    let response = resolve(description, &operation["responses"][answer.status.to_string()]);
    assert!(
        !response.is_null(),
        "{request} is answered with {}, which is not described",
        answer.status
    );
    if response["content"].is_null() {
        return assert!(answer.body.is_empty(), "{request} has an answer that is not described");
    }
    let kind = answer.headers["content-type"].as_str();
    let content = response["content"].get(kind);
    let content = content.unwrap_or_else(|| panic!("{request}: {kind} is not described"));
    if kind == "application/json" {
        check_value(description, &content["schema"], &answer.json(), request);
    }
    for header in response["headers"].as_object().into_iter().flat_map(|headers| headers.keys()) {
        assert!(answer.headers.contains_key(&header.to_lowercase()), "{request} lacks {header}");
    }
}

#[track_caller]
fn check_value(description: &Value, schema: &Value, value: &Value, place: &str) {
    let schema = resolve(description, schema);
    if schema["x-raw-json"] == true {
        return;
    }
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let mut choices = schema["oneOf"].as_array().into_iter().flatten();
    let schema = choices.find(|choice| choice["type"] == kind).unwrap_or(schema);
    let known = &schema["type"];
    let fits = known == kind
        || (known == "number" && kind == "integer")
        || (kind == "null" && schema["nullable"] == true);
    assert!(fits, "{place}: {value} is no {known}");
    for item in value.as_array().into_iter().flatten() {
        check_value(description, &schema["items"], item, place);
    }
    let Some(fields) = value.as_object() else { return };
    for required in schema["required"].as_array().into_iter().flatten() {
        assert!(fields.contains_key(required.as_str().unwrap()), "{place} lacks {required}");
    }
    for (name, field) in fields {
        match schema["properties"].get(name) {
            Some(schema) => check_value(description, schema, field, &format!("{place}: {name}")),
            None => assert_ne!(schema["additionalProperties"], false, "{place}: {name} is new"),
        }
    }
}

#[test]
fn the_description_has_every_route_and_no_other() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0"]);
    let address = node.http.as_deref().unwrap();
    let served = get(address, "/v1/openapi.json").of_status(200);
    assert_eq!(&served, description());
    for (path, described) in served["paths"].as_object().unwrap() {
        let path = path.replace("{log}", "default").replace("{partition}", "0");
        let path = path.replace("{id}", "0").replace("{name}", "a");
        // A method that no route has is answered with those that it has.
        let refused = ask(address, &format!("PATCH {path}"), &[], b"");
        assert_eq!(refused.status, 405, "{path}");
        let allowed = refused.headers["allow"].to_lowercase();
        let allowed: BTreeSet<_> = allowed.split(',').filter(|method| *method != "head").collect();
        let is_described = |method: &&str| described.get(method).is_some();
        let described: BTreeSet<_> = METHODS.into_iter().filter(is_described).collect();
        assert_eq!(allowed, described, "{path}");
    }
    assert_eq!(get(address, "/v1/nothing").status, 404);
}

#[test]
fn the_transactions_in_the_guide_fit_the_description() {
    let guide = include_str!("../../../../../docs/http.md");
    let bodies = guide.lines().filter_map(|line| line.strip_prefix("$ post '")?.split_once('\''));
    let bodies = bodies.filter_map(|(body, _)| serde_json::from_str::<Value>(body).ok());
    let transactions: Vec<_> = bodies.filter(|body| body.get("data").is_some()).collect();
    assert!(transactions.iter().any(|transaction| transaction["at"].is_u64()));
    let schema = &description()["components"]["schemas"]["NewTransaction"];
    for transaction in transactions {
        check_value(description(), schema, &transaction, "docs/http.md");
    }
}

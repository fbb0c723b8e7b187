//! Decodes a stored change as one Rust type, and applies the rule of `losses.rs` to the result.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::outline::Outline;
use crate::entities::error::ChangeError;
use crate::entities::json::{Node, Shape};
use crate::entities::losses::change_losses;

/// How a stored change is read.
#[derive(Clone, Copy)]
pub(super) struct Reading<'a> {
    /// Whether a change that is understood only in part is an error.
    pub(super) is_strict: bool,
    pub(super) retired: &'a [&'static str],
}

impl Reading<'_> {
    pub(super) fn decode<T: Serialize + DeserializeOwned>(
        self,
        json: &[u8],
    ) -> Result<T, ChangeError> {
        self.decode_with(json, parse)
    }

    pub(super) fn decode_with<T: Serialize>(
        self,
        json: &[u8],
        parse: impl Fn(&[u8]) -> serde_json::Result<T>,
    ) -> Result<T, ChangeError> {
        let value = parse(json).map_err(|error| ChangeError::unreadable(explain(json, &error)))?;
        if !self.is_strict {
            return Ok(value);
        }
        let mut again = Vec::with_capacity(json.len());
        // A variant with `#[serde(skip_serializing)]` has no JSON. Then each of its fields is probed.
        if serde_json::to_writer(&mut again, &value).is_err() {
            again = b"{}".into();
        }
        if again == json {
            return Ok(value);
        }
        let outline = |value: &T| Outline::of(value).ok().map(Outline::sorted);
        let is_ignored =
            |probe: &[u8]| parse(probe).is_ok_and(|it| outline(&it) == outline(&value));
        let mut losses = change_losses(json, &again, self.retired).into_iter();
        match losses.find(|loss| loss.probe.as_deref().is_none_or(is_ignored)) {
            Some(loss) => Err(ChangeError::partial(loss.message)),
            None => Ok(value),
        }
    }
}

/// Takes `"X"` and `{"X":{}}` as the same, so that a variant without fields can get optional ones.
fn parse<T: Serialize + DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    serde_json::from_slice(json).or_else(|error| {
        let respelled = name_without_fields(json).and_then(|name| {
            let spellings = [json!(name), json!({ &name: {} })].into_iter();
            let mut values = spellings.filter_map(|spelling| T::deserialize(spelling).ok());
            values.find(|value| Outline::of(value).is_ok_and(|it| it.is_variant(&name)))
        });
        respelled.ok_or(error)
    })
}

/// Decodes the `X` of `{"name":X}`, as a value that serializes with its name again.
pub(super) fn parse_named<T: DeserializeOwned>(
    json: &[u8],
) -> serde_json::Result<BTreeMap<String, T>> {
    serde_json::from_slice(json).or_else(|error| {
        let respelled = name_without_fields(json).and_then(|name| {
            let mut spellings = [Value::Null, json!({})].into_iter();
            Some([(name, spellings.find_map(|fields| T::deserialize(fields).ok())?)].into())
        });
        respelled.ok_or(error)
    })
}

/// Returns the stored name of a change, which is the `X` of `"X"` and of `{"X":…}`.
fn name(json: &[u8]) -> Option<String> {
    match Node::parse(json).ok()?.shape {
        Shape::Text(name) => Some(name.into_owned()),
        Shape::Object(members) if members.len() == 1 => Some(members[0].0.to_string()),
        _ => None,
    }
}

/// Whether a change has this stored name. Most changes are told apart by their first bytes.
pub(super) fn has_name(json: &[u8], wanted: &str) -> bool {
    let rest = json.strip_prefix(b"{").unwrap_or(json).strip_prefix(b"\"");
    let first = rest.and_then(|rest| rest.split(|byte| *byte == b'"').next());
    first.is_none_or(|first| first == wanted.as_bytes() || first.contains(&b'\\'))
        && name(json).is_some_and(|name| name == wanted)
}

/// Returns the name of a change that has no fields, or only ones that are `null`.
fn name_without_fields(json: &[u8]) -> Option<String> {
    let is_empty = |fields: &Node<'_>| {
        matches!(fields.shape, Shape::Null | Shape::Object(_))
            && fields.members().iter().all(|(_, value)| value.is_null())
    };
    let change = Node::parse(json).ok()?;
    name(json).filter(|_| change.members().iter().all(|(_, fields)| is_empty(fields)))
}

/// Adds the field to an error of `serde_json`, which only has a position.
fn explain(json: &[u8], error: &serde_json::Error) -> String {
    let change = Node::parse(json).ok().filter(|_| error.line() == 1);
    let path = change.map(|it| it.path_at(error.column().saturating_sub(1)).join("."));
    match path.filter(|path| !path.is_empty()) {
        Some(path) => format!("in `{path}`: {error}"),
        None => error.to_string(),
    }
}

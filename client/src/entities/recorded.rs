//! Reads changes from the output of `waltz feed --data --json`, so that an application's test needs no cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;

use super::format::{self, CHANGES, REPAIR, REPLACEMENT};

/// One change of a recording.
#[derive(Debug, PartialEq, Eq)]
pub struct RecordedChange {
    /// Names its line and its transaction.
    pub place: String,
    /// The key of its entity.
    pub key: String,
    /// Its JSON.
    pub json: Bytes,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Row {
    partition: Option<u32>,
    /// The line with the marks has none.
    id: Option<u64>,
    event: Option<String>,
    labels: BTreeMap<String, String>,
    data: Option<String>,
    records: Option<Vec<Record>>,
}

#[derive(Deserialize)]
struct Record {
    header: u32,
    /// `None` if it is not UTF-8.
    data: Option<String>,
}

impl Row {
    fn label(&self, name: &str) -> Option<&str> {
        self.labels.get(name).map(String::as_str)
    }

    /// The data with one header. Data that is not a batch belongs to every key.
    fn data(&self, header: u32) -> Vec<Option<&String>> {
        let Some(records) = &self.records else { return vec![self.data.as_ref()] };
        records.iter().filter(|it| it.header == header).map(|it| it.data.as_ref()).collect()
    }
}

/// Returns the changes in the transactions that have `kind` as their event or in their label `waltz-changes`. Recorded
/// repairs take the place of the changes that they replace.
///
/// # Errors
/// If the text is no such recording, or has no change of the kind.
pub fn recorded_changes(kind: &str, text: &str) -> Result<Vec<RecordedChange>, String> {
    let advice = "record it with `waltz feed --all --data --json`";
    let mut rows = Vec::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let invalid = |error| format!("line {number} is not a transaction ({error}); {advice}");
        rows.push((number, serde_json::from_str::<Row>(line).map_err(invalid)?));
    }
    let mut repairs = BTreeMap::new();
    for (_, row) in rows.iter().filter(|(_, row)| row.event.as_deref() == Some(REPAIR)) {
        let replaced = row.label("replaces").and_then(|id| id.parse::<u64>().ok());
        repairs.insert((row.partition, replaced, row.label("key.0")), row);
    }
    let mut changes = Vec::new();
    for (number, row) in &rows {
        let (Some(id), Some(named)) = (row.id, row.label(CHANGES).or(row.event.as_deref())) else {
            continue;
        };
        let place = format!("line {number} (transaction {id})");
        let keys = row.labels.iter().filter(|_| named == kind);
        for (header, key) in keys.filter_map(|(name, key)| Some((format::key_header(name)?, key))) {
            let repair = repairs.get(&(row.partition, row.id, Some(key.as_str())));
            for data in repair.map_or_else(|| row.data(header), |it| it.data(REPLACEMENT)) {
                let json = data.ok_or_else(|| format!("{place} has no JSON; {advice}"))?;
                let (place, key) = (place.clone(), key.clone());
                changes.push(RecordedChange { place, key, json: json.clone().into() });
            }
        }
    }
    match changes.is_empty() {
        true => Err(format!("it has no change of the entities {kind:?}; {advice}")),
        false => Ok(changes),
    }
}

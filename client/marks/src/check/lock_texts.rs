//! Finds the texts of locks for messages. Records only have hashes, and so has a lock in Rust.
//!
//! A text that no binding or tag has supplied is searched for among the names of the schema and the values of the
//! events. The hash confirms a find.

use std::collections::{BTreeMap, BTreeSet};

use waltz_protocol::locks::LockId;

use super::record::{Group, tokens};
use crate::rows::Table;

/// Bounds the search.
const MAX_KEYS: usize = 256;

pub(super) struct LockTexts {
    known: BTreeMap<LockId, String>,
    names: BTreeSet<String>,
}

impl LockTexts {
    pub(super) fn new(known: BTreeMap<LockId, String>, tables: &[Table]) -> Self {
        let columns = tables.iter().flat_map(|table| &table.columns).map(|column| &column.name);
        let mut names = BTreeSet::new();
        for name in tables.iter().map(|table| &table.name).chain(columns) {
            let name = name.to_lowercase();
            for word in name.split('_').chain([name.as_str()]) {
                names.extend([word, word.strip_suffix('s').unwrap_or(word)].map(str::to_owned));
            }
        }
        Self { known, names }
    }

    /// Also searches for names with one letter left out, doubled or swapped.
    pub(super) fn with_typos(mut self) -> Self {
        for name in self.names.clone().iter().filter(|name| name.is_ascii()) {
            for at in 1..name.len() {
                let start = &name[..at];
                let end = &name[at + 1..];
                let earlier = &name[at - 1..at];
                let letter = &name[at..=at];
                self.names.extend([
                    format!("{start}{end}"),
                    format!("{start}{letter}{letter}{end}"),
                    format!("{}{letter}{earlier}{end}", &name[..at - 1]),
                ]);
            }
        }
        self
    }

    /// Searches for the texts of the groups' locks, with the values in their data as keys.
    pub(super) fn search(&mut self, groups: &[Group]) {
        let mut locks = BTreeSet::new();
        let mut keys = BTreeSet::from(["0"]);
        for record in groups.iter().flat_map(Group::records) {
            let view = record.view();
            let tags = view.labels().tags();
            self.known.extend(tags.filter_map(|tag| Some((tag.parse().ok()?, tag.to_owned()))));
            self.names.insert(record.event().to_owned());
            locks.extend(view.locks().map(|(_, lock)| lock));
            let values = tokens(str::from_utf8(record.data()).unwrap_or_default());
            keys.extend(values.take(MAX_KEYS - keys.len()));
        }
        for name in &self.names {
            for key in &keys {
                let numbered = key.parse().ok().map(|number| (LockId::new(name, number), ':'));
                let keyed = (LockId::keyed(name, key.as_bytes()), '=');
                for (lock, sign) in numbered.into_iter().chain([keyed]) {
                    if locks.contains(&lock) {
                        self.known.entry(lock).or_insert_with(|| format!("{name}{sign}{key}"));
                    }
                }
            }
        }
    }

    /// The lock's text, or else its hash.
    pub(super) fn show(&self, lock: LockId) -> String {
        self.known.get(&lock).cloned().unwrap_or_else(|| lock.to_string())
    }

    pub(super) fn name_and_key(&self, lock: LockId) -> Option<(&str, &str)> {
        let text = self.known.get(&lock)?;
        text.split_once('=').or_else(|| text.rsplit_once(':'))
    }
}

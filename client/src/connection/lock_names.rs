//! Notices a lock name that is used both with numbers and with texts of digits, as in `wallet:7` and `wallet=7`. These
//! are different locks, so they never conflict.
//!
//! Records store only hashes of their locks. A client learns names from tags, and from the bindings. For each such lock
//! it computes the id of the other spelling, its *twin*, and looks for that among the transactions that it applies.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use waltz_protocol::locks::LockId;
use waltz_protocol::record::Run;

use crate::connection::client::Client;

const MOST_NAMES: usize = 256;
/// The size of the caches of recent ids.
const SLOTS: usize = 1024;
/// Only so many transactions of a batch are examined, which bounds the cost while a client catches up.
const EXAMINED_PER_BATCH: usize = 32;

/// A lock whose key is an integer, in either spelling.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct NumericLock<N = String> {
    name: N,
    number: i64,
    is_text: bool,
}

impl<N> NumericLock<N> {
    /// The lock `name:number`.
    pub fn of_number(name: N, number: i64) -> Self {
        Self { name, number, is_text: false }
    }

    /// The lock `name=key`, if the key is how an integer is printed.
    pub fn of_key(name: N, key: &[u8]) -> Option<Self> {
        if matches!(key, [b'+', ..] | [b'-', b'0', ..] | [b'0', _, ..]) {
            return None;
        }
        Some(Self { name, number: str::from_utf8(key).ok()?.parse().ok()?, is_text: true })
    }
}

/// What one client knows about lock names. Clones share their state.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct LockNames(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    indexes: BTreeMap<String, usize>,
    names: Vec<Name>,
    /// A direct-mapped cache, which is allocated with the first name.
    slots: Vec<Slot>,
    warnings: Vec<String>,
}

#[derive(Debug)]
struct Name {
    text: String,
    /// Whether its first key was a text.
    is_text: bool,
    is_reported: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    /// An id that an applied transaction had.
    applied: Option<LockId>,
    /// The twin of a known lock, and the index of its name.
    twin: Option<(LockId, usize)>,
}

impl Client {
    /// Returns where the bindings declare the locks that the application uses.
    #[doc(hidden)]
    pub fn lock_names(&self) -> &LockNames {
        &self.shared.lock_names
    }
}

impl LockNames {
    /// Notes locks that the application is about to append.
    pub fn declare(&self, locks: &[NumericLock]) {
        locks.iter().for_each(|lock| self.lock().add(lock));
    }

    /// Notes the tags and lock ids of applied transactions.
    pub(crate) fn examine(&self, batch: &[Run]) {
        let mut state = self.lock();
        for record in batch.iter().flat_map(Run::records).take(EXAMINED_PER_BATCH) {
            record.labels().tags().filter_map(lock_of_tag).for_each(|lock| state.add(&lock));
            if !state.slots.is_empty() {
                record.locks().for_each(|(_, id)| state.add_applied(id));
            }
        }
    }

    /// Returns the warnings that are not logged yet. Each name gets at most one.
    pub(crate) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().warnings)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn add(&mut self, lock: &NumericLock<impl AsRef<str>>) {
        let name = lock.name.as_ref();
        let number = lock.number;
        let is_text = lock.is_text;
        let index = match self.indexes.get(name) {
            Some(index) => *index,
            None if self.names.len() == MOST_NAMES => return,
            None => {
                self.indexes.insert(name.to_owned(), self.names.len());
                self.names.push(Name { text: name.to_owned(), is_text, is_reported: false });
                self.slots.resize(SLOTS, Slot::default());
                self.names.len() - 1
            }
        };
        let twin = match is_text {
            true => LockId::new(name, number.cast_unsigned()),
            false => LockId::keyed(name, number.to_string().as_bytes()),
        };
        let slot = self.slot(twin);
        slot.twin = Some((twin, index));
        if slot.applied == Some(twin) || self.names[index].is_text != is_text {
            self.report(index);
        }
    }

    fn add_applied(&mut self, id: LockId) {
        let slot = self.slot(id);
        slot.applied = Some(id);
        if let Some((_, index)) = slot.twin.filter(|(twin, _)| *twin == id) {
            self.report(index);
        }
    }

    fn slot(&mut self, id: LockId) -> &mut Slot {
        &mut self.slots[id.0 as usize % SLOTS]
    }

    /// The text has no real key, which might be personal data.
    fn report(&mut self, index: usize) {
        let Name { text: name, is_reported, .. } = &mut self.names[index];
        if !std::mem::replace(is_reported, true) {
            self.warnings.push(format!(
                "the lock {name:?} is used both with numbers and with texts, as in {name}:7 and {name}=7. These are \
                 different locks, which never conflict, so races go unnoticed. Use one of the two forms in all services"
            ));
        }
    }
}

fn lock_of_tag(tag: &str) -> Option<NumericLock<&str>> {
    if let Some((name, key)) = tag.split_once('=') {
        return NumericLock::of_key(name, key.as_bytes());
    }
    let (name, number) = tag.rsplit_once(':')?;
    Some(NumericLock::of_number(name, number.parse().map(u64::cast_signed).ok()?))
}

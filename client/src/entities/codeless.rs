//! Decisions on entities whose code this program lacks, as a node has for HTTP.
//!
//! Their caller has decided elsewhere, on the versions that it has read. So an entity's state is only its version, which
//! is loaded from the end of its history. The calls run in an [`EntityMachine`](waltz_entities::EntityMachine) of their own.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use waltz_protocol::id::Mark;

use super::cache::Cache;
use super::home::Home;
use super::kind::Kind;
use super::model::{Called, Decision, Difference, Model, Proposal, Rejected, State, fault_of};
use super::store::Store;
use super::subject::Subject;
use crate::connection::client::Client;
use crate::values::planted::ClientBug;

/// How many versions of each kind stay in memory.
const CAPACITY: usize = 1024;

/// The caches of one client, by kind.
#[derive(Default)]
struct Caches(Mutex<BTreeMap<String, Arc<Cache>>>);

pub(super) fn store(client: &Client, kind: &str, partitions: u32) -> Arc<Store> {
    let caches = client.shared.extensions.get::<Caches>();
    let mut caches = caches.0.lock().unwrap_or_else(PoisonError::into_inner);
    let cache =
        caches.entry(kind.to_owned()).or_insert_with(|| Cache::new(client, CAPACITY).into());
    let kind = Kind {
        has_code: false,
        planted: client.planted,
        ..Kind::new(client.clone(), kind, Arc::new(AnyJson), partitions)
    };
    Arc::new(Store { kind, cache: cache.clone(), registration: None, snapshots: None })
}

/// Appends changes if each entity has the expected version.
pub(super) struct IfUnchanged {
    /// For each entity, its expected version and its changes.
    writes: Vec<(Mark, Vec<Bytes>)>,
    trusts_first_run: bool,
    /// The versions of the latest run, or after its commit.
    versions: Mutex<Vec<Mark>>,
    outdated: Mutex<Option<usize>>,
}

impl IfUnchanged {
    pub(super) fn new(client: &Client, writes: Vec<(Mark, Vec<Bytes>)>) -> Self {
        let trusts_first_run = client.planted.has(ClientBug::InspectorTrustsOldVersion);
        Self { writes, trusts_first_run, versions: Mutex::default(), outdated: Mutex::default() }
    }

    /// Returns the entities' versions, and the index of one that is not as expected.
    pub(super) fn result(&self) -> (Vec<Mark>, Option<usize>) {
        (locked(&self.versions).clone(), *locked(&self.outdated))
    }
}

impl Decision for IfUnchanged {
    fn run<'a>(&'a self, _: &'a [&'a State], subject: &'a Subject) -> Called<'a, Proposal> {
        let is_trusted =
            self.trusts_first_run && matches!(&self.result(), (seen, None) if !seen.is_empty());
        let expected = || self.writes.iter().map(|(version, _)| *version);
        let outdated = expected().zip(&subject.versions).position(|(one, its)| one != its.mark);
        let outdated = outdated.filter(|_| !is_trusted);
        self.on_commit(subject);
        *locked(&self.outdated) = outdated;
        let mut proposal = Proposal::default();
        match outdated {
            // A caller that has lost to this client's other callers would gain nothing from a claim.
            Some(index) if subject.versions[index].is_own => {}
            Some(_) => proposal.lost_after = expected().max(),
            None => {
                for (index, (_, changes)) in self.writes.iter().enumerate() {
                    proposal.changes.extend(changes.iter().map(|change| (index, change.clone())));
                }
            }
        }
        Box::pin(ready(Ok(proposal)))
    }

    fn on_commit(&self, subject: &Subject) {
        *locked(&self.versions) = subject.versions.iter().map(|version| version.mark).collect();
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A type without a state, which accepts any change that is JSON.
struct AnyJson;

/// Why the methods for layouts, snapshots and checks are never called.
const NO_CODE: &str = "entities without code are neither registered, saved nor checked";

impl Model for AnyJson {
    fn home<'a>(&'a self, _: &'a str) -> Called<'a, String> {
        unreachable!("{NO_CODE}")
    }

    fn declared_home(&self, _: &str) -> Option<Home<String>> {
        None
    }

    fn initial(&self) -> Called<'_, State> {
        Box::pin(ready(Ok(Box::new(()) as State)))
    }

    fn copy<'a>(&'a self, _: &'a State) -> Called<'a, State> {
        self.initial()
    }

    fn try_copy<'a>(&'a self, _: &'a State) -> Called<'a, ()> {
        Box::pin(ready(Ok(())))
    }

    fn apply<'a>(
        &'a self,
        _: Option<&'a mut State>,
        changes: &'a [Bytes],
        _: Option<&'a dyn Decision>,
        _: bool,
    ) -> Called<'a, Option<Rejected>> {
        let reject = |(index, change): (usize, &Bytes)| {
            Some(Rejected { index, reason: fault_of(change)?, was_decoded: false })
        };
        Box::pin(ready(Ok(changes.iter().enumerate().find_map(reject))))
    }

    fn save<'a>(&'a self, _: &'a State) -> Called<'a, Bytes> {
        unreachable!("{NO_CODE}")
    }

    fn restore(&self, _: Bytes) -> Called<'_, State> {
        unreachable!("{NO_CODE}")
    }

    fn compare<'a>(&'a self, _: &'a State, _: &'a State) -> Called<'a, Option<Difference>> {
        unreachable!("{NO_CODE}")
    }

    fn fields<'a>(&'a self, _: &'a State) -> Called<'a, Vec<String>> {
        unreachable!("{NO_CODE}")
    }

    fn contents<'a>(&'a self, _: &'a State) -> Called<'a, Vec<(String, String)>> {
        unreachable!("{NO_CODE}")
    }
}

//! Rival processes of two logs encrypt, decrypt and erase in bulk, with one key store (`--set vault`).
//!
//! Both logs have persons with the same ids. Calls are abandoned at any point, nodes and the key store fail, and the
//! key store is restored from backups between rounds. Every result is checked:
//!
//! - A call that begins after an `erase` has returned neither decrypts nor encrypts for that person.
//! - A person counts as erased only in a log in which an `erase` of that person has begun.
//! - Every other value decrypts to what was encrypted, unless its key is newer than the restored backup.
//! - An `erase` that returns in a copy of a log has destroyed the key of the copied values.

mod copy;
mod store;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::{join, try_join_all};
use store::{Connection, WithoutBulk};
use waltz_admin::operate::logs::NewLog;
use waltz_client::erasure::{KeyStore, Vault, VaultError};
use waltz_client::operator::LogSettings;
use waltz_client::{Client, Partitions};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::time::Random;
use waltz_runtime::Runtime;

use super::site::Site;
use super::{Scene, faults, retry};
use crate::jobs::Keys;

const SECOND_LOG: &str = "second";
const PROCESSES_PER_LOG: usize = 3;
const ROUNDS: usize = 4;
const CALLS_PER_ROUND: usize = 8;
const NEW_PERSONS_PER_ROUND: usize = 5;
const LARGEST_CALL: usize = 4;

/// What the processes of one log have done.
struct People {
    log: &'static str,
    /// Each encrypted value with its person.
    secrets: RefCell<Vec<(String, String)>>,
    begun_erasures: RefCell<BTreeSet<String>>,
    returned_erasures: RefCell<BTreeSet<String>>,
}

/// Returns `None` for an outage, after which a call may be repeated. Nothing in these runs justifies a refusal.
fn unless_outage<T>(outcome: Result<T, VaultError>) -> anyhow::Result<Option<T>> {
    match outcome {
        Err(refusal @ VaultError::Invalid(_)) => Err(refusal.into()),
        outcome => Ok(outcome.ok()),
    }
}

impl People {
    fn new(log: &'static str) -> Self {
        let (secrets, begun_erasures, returned_erasures) = Default::default();
        Self { log, secrets, begun_erasures, returned_erasures }
    }

    fn address(&self, person: &str) -> String {
        format!("{person}@{}", self.log)
    }

    /// `erased` has the erasures that had returned when the call began.
    fn judge(&self, person: &str, has_key: bool, erased: &BTreeSet<String>) -> anyhow::Result<()> {
        let log = self.log;
        ensure!(
            !has_key || !erased.contains(person),
            "log {log}: the key of person {person} was used after the erasure had returned"
        );
        ensure!(
            has_key || self.begun_erasures.borrow().contains(person),
            "log {log}: person {person} counts as erased, but was not erased there"
        );
        Ok(())
    }

    /// Returns whether the call got through.
    async fn encrypt(
        &self,
        vault: &Vault<impl KeyStore>,
        persons: Vec<String>,
    ) -> anyhow::Result<bool> {
        let erased = self.returned_erasures.borrow().clone();
        let values = Vec::from_iter(persons.iter().map(|it| (it.clone(), self.address(it))));
        let Some(texts) = unless_outage(vault.encrypt_many(&values).await)? else {
            return Ok(false);
        };
        ensure!(texts.len() == persons.len(), "{persons:?} have {} results", texts.len());
        for (person, text) in persons.into_iter().zip(texts) {
            self.judge(&person, text.is_some(), &erased)?;
            self.secrets.borrow_mut().extend(text.map(|text| (text, person)));
        }
        Ok(true)
    }

    /// Returns whether the call got through.
    async fn decrypt(
        &self,
        vault: &Vault<impl KeyStore>,
        secrets: Vec<(String, String)>,
    ) -> anyhow::Result<bool> {
        let erased = self.returned_erasures.borrow().clone();
        let (texts, persons): (Vec<_>, Vec<_>) = secrets.into_iter().unzip();
        let Some(values) = unless_outage(vault.decrypt_many(&texts).await)? else {
            return Ok(false);
        };
        ensure!(values.len() == persons.len(), "{persons:?} have {} results", values.len());
        for (person, value) in persons.iter().zip(values) {
            self.judge(person, value.is_some(), &erased)?;
            let expected = self.address(person).into_bytes();
            ensure!(value.is_none_or(|it| it == expected), "person {person} has another value");
        }
        Ok(true)
    }

    /// Returns whether the call got through.
    async fn erase(&self, vault: &Vault<impl KeyStore>, person: String) -> anyhow::Result<bool> {
        self.begun_erasures.borrow_mut().insert(person.clone());
        let has_returned = unless_outage(vault.erase(&person).await)?.is_some();
        self.returned_erasures.borrow_mut().extend(has_returned.then_some(person));
        Ok(has_returned)
    }
}

struct Process<'a> {
    scene: &'a Scene,
    people: &'a People,
    client: Client,
    keys: &'a Keys,
    has_bulk_operations: bool,
}

impl Process<'_> {
    fn connection(&self) -> Connection<'_> {
        Connection::new(self.keys, self.scene.runtime.random())
    }

    async fn run(&self, round: usize) -> anyhow::Result<()> {
        let scene = self.scene;
        for _ in 0..CALLS_PER_ROUND {
            let limit = if scene.one_in(6) { scene.below(80) } else { 5_000 };
            let call = async {
                match self.has_bulk_operations {
                    true => self.call(self.connection(), round).await,
                    false => self.call(WithoutBulk(self.connection()), round).await,
                }
            };
            let limit = Duration::from_millis(limit as u64);
            self.client.clock().timeout(limit, Box::pin(call)).await.transpose()?;
        }
        Ok(())
    }

    async fn call(&self, store: impl KeyStore, round: usize) -> anyhow::Result<bool> {
        let scene = self.scene;
        let people = self.people;
        let vault = self.client.vault(store);
        let persons = (round + 1) * NEW_PERSONS_PER_ROUND;
        let size = 1 + scene.below(LARGEST_CALL);
        match scene.below(8) {
            0 => people.erase(&vault, scene.below(persons).to_string()).await,
            1..4 => {
                let picked = (0..size).filter_map(|_| scene.pick(&people.secrets.borrow()));
                people.decrypt(&vault, picked.collect()).await
            }
            _ => {
                let recent = persons.min(NEW_PERSONS_PER_ROUND + 2);
                let picked = (0..size).map(|_| (persons - 1 - scene.below(recent)).to_string());
                people.encrypt(&vault, picked.collect()).await
            }
        }
    }

    /// Checks all of the log's values. It also encrypts one, so that every later backup of the key store knows the log.
    async fn audit(&self) -> anyhow::Result<()> {
        let people = self.people;
        let vault = self.client.vault(self.connection());
        for _ in 0..100 {
            let secrets = people.secrets.borrow().clone();
            if people.decrypt(&vault, secrets).await?
                && people.encrypt(&vault, vec!["auditor".to_owned()]).await?
            {
                return Ok(());
            }
            self.scene.pause_up_to(200).await;
        }
        anyhow::bail!("log {}: the vault does not recover", people.log)
    }
}

pub(super) async fn perform(scene: &Scene) -> anyhow::Result<()> {
    let site = Site::start(scene, 3, false).await?;
    let name = SECOND_LOG.to_owned();
    let settings = LogSettings::default();
    let second = NewLog { name, partitions: 2, replicas: None, settings };
    site.terminal().create_log(second).await?;

    let keys = Keys::new(Random::new(scene.runtime.random()));
    let logs = [DEFAULT_LOG, SECOND_LOG].map(People::new);
    let mut processes = Vec::new();
    for people in &logs {
        for number in 0..PROCESSES_PER_LOG {
            let client = retry(async || {
                let client = site.connect(people.log).await?;
                client.set_partitions(Partitions::All).await?;
                Ok(client)
            })
            .await?;
            let has_bulk_operations = number > 0;
            processes.push(Process { scene, people, client, keys: &keys, has_bulk_operations });
        }
    }
    let audit = async || {
        try_join_all(processes.iter().step_by(PROCESSES_PER_LOG).map(Process::audit)).await
    };

    for round in 0..ROUNDS {
        let backup = keys.backup();
        let backed_up = logs.each_ref().map(|people| people.secrets.borrow().len());
        let calls = try_join_all(processes.iter().map(|process| process.run(round)));
        let (called, ()) = join(calls, faults::strike(scene, &site)).await;
        called.with_context(|| format!("round {round}"))?;
        audit().await.with_context(|| format!("after round {round}"))?;
        if round > 0 && scene.one_in(2) {
            scene.note(format_args!("the key store goes back to before round {round}"));
            keys.restore(backup);
            for (people, count) in logs.iter().zip(backed_up) {
                people.secrets.borrow_mut().truncate(count);
            }
        }
    }
    let erasures = logs.iter().map(|people| people.returned_erasures.borrow().len() as u64);
    scene.committed.set(erasures.sum());
    audit().await.context("at the end")?;
    let original = &processes[scene.below(processes.len())];
    copy::check(&site, original).await.context("in a copy of a log")
}

//! Erases personal data while the key store fails and is restored from backups, and the log is trimmed.

use std::collections::BTreeMap;
use std::sync::Mutex;

use anyhow::ensure;
use madsim::time::sleep;
use waltz_client::erasure::KeyStore;
use waltz_client::{CallbackError, Client};
use waltz_core::time::Random;

use super::PAUSE;

const PEOPLE: usize = 4;

type Entries = BTreeMap<String, String>;

/// A key store in memory.
pub(crate) struct Keys(Mutex<(Entries, Random)>);

impl Keys {
    pub(crate) fn new(random: Random) -> Self {
        Self(Mutex::new((Entries::new(), random)))
    }

    /// Another store with the same entries.
    pub(crate) fn backup(&self) -> Self {
        let (entries, random) = &mut *self.0.lock().expect("nobody panics");
        Self(Mutex::new((entries.clone(), Random::new(random.bits()))))
    }

    /// Replaces all entries by those of a backup.
    pub(crate) fn restore(&self, backup: Self) {
        self.0.lock().expect("nobody panics").0 = backup.0.into_inner().expect("nobody panics").0;
    }

    /// Fails now and then, before or after the operation takes effect.
    fn perform<T>(&self, operation: impl FnOnce(&mut Entries) -> T) -> Result<T, CallbackError> {
        let (entries, random) = &mut *self.0.lock().expect("nobody panics");
        let luck = random.bits() % 24;
        (luck > 0)
            .then(|| operation(entries))
            .filter(|_| luck > 1)
            .ok_or_else(|| "the connection broke".into())
    }
}

impl KeyStore for &Keys {
    async fn get(&self, name: &str) -> Result<Option<String>, CallbackError> {
        self.perform(|entries| entries.get(name).cloned())
    }

    async fn insert(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.perform(|entries| _ = entries.entry(name.to_owned()).or_insert(value.to_owned()))
    }

    async fn update(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.perform(|entries| _ = entries.insert(name.to_owned(), value.to_owned()))
    }

    async fn get_entries(&self, names: &[String]) -> Result<Entries, CallbackError> {
        self.perform(|entries| {
            names.iter().filter_map(|it| Some((it.clone(), entries.get(it)?.clone()))).collect()
        })
    }

    /// Adds all entries or none, as a plain `INSERT` does.
    async fn insert_entries(&self, new: &[(String, String)]) -> Result<usize, CallbackError> {
        self.perform(|entries| {
            if new.iter().any(|(name, _)| entries.contains_key(name)) {
                return Err("a name exists".into());
            }
            entries.extend(new.iter().cloned());
            Ok(new.len())
        })?
    }
}

async fn insist<T, E, F: Future<Output = Result<T, E>>>(call: impl Fn() -> F) -> Result<T, E> {
    for _ in 0..100 {
        match call().await {
            Err(_) => sleep(PAUSE / 10).await,
            done => return done,
        }
    }
    call().await
}

pub(super) async fn check(client: &Client, mut random: Random) -> anyhow::Result<()> {
    let keys = Keys::new(Random::new(random.bits()));
    let vault = client.vault(&keys);
    let mut secrets = Vec::new();
    let mut backups = Vec::new();
    let people: Vec<_> = (0..PEOPLE).map(|person| person.to_string()).collect();
    for person in &people {
        secrets.push(insist(|| vault.encrypt(person, person)).await?);
    }
    for erased in 0..PEOPLE {
        backups.push(keys.0.lock().expect("nobody panics").0.clone());
        insist(|| vault.erase(&people[erased])).await?;
        sleep(PAUSE).await;
        keys.0.lock().expect("nobody panics").0 =
            backups[random.bits() as usize % backups.len()].clone();
        for (person, secret) in secrets.iter().enumerate() {
            let read = insist(|| vault.decrypt(secret)).await?;
            let expected = (person > erased).then(|| people[person].as_bytes());
            ensure!(
                read.as_deref() == expected,
                "person {person} reads as {read:?} after the erasure of {erased}"
            );
        }
    }
    let blinded = insist(|| vault.blind("a value")).await?;
    keys.0.lock().expect("nobody panics").0.clear();
    let again = vault.blind("a value").await.ok();
    ensure!(
        again.is_none_or(|again| again == blinded),
        "an emptied key store blinds a value with a new key"
    );
    Ok(())
}

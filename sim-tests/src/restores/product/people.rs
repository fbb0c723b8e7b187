//! The application's vault. It has a log of its own, because the hold of entities would keep its erasures for ever.

use std::cell::{Cell, RefCell};

use anyhow::ensure;
use madsim::time::sleep;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::logs::delete_log;
use waltz_client::erasure::KeyStore;
use waltz_client::operator::{LogChange, LogSettings, OperatorRequest};
use waltz_client::{AppendRequest, Client, PartitionId};
use waltz_core::time::Random;
use waltz_runtime::Runtime;

use super::upkeep::TRIMMING;
use super::{Product, SHORT_AGE};
use crate::jobs::Keys;
use crate::restores::{Scene, TIMEOUT, retry};

pub(super) const LOG: &str = "people";
const FIRST: PartitionId = PartitionId(0);

pub(super) struct People {
    keys: Keys,
    /// The encrypted address of each person who is not erased.
    kept: RefCell<Vec<String>>,
    /// That of each erased person, with a backup of the key store from before the erasure.
    erased: RefCell<Vec<(String, Keys)>>,
    /// Whether the log was replaced by a restored one. Only the cluster metadata knows its former identity.
    is_restored: Cell<bool>,
}

impl People {
    pub(super) fn new(scene: &Scene) -> Self {
        let keys = Keys::new(Random::new(scene.runtime.random()));
        Self {
            keys,
            kept: RefCell::default(),
            erased: RefCell::default(),
            is_restored: Cell::new(false),
        }
    }

    /// No erased address can be read with any key store, and all others can with the current one.
    pub(super) async fn judge(&self, client: &Client) -> anyhow::Result<()> {
        let vault = client.vault(&self.keys);
        for secret in self.kept.take() {
            let read = retry(async || Ok(vault.decrypt(&secret).await?)).await?;
            ensure!(read.is_some(), "a person counts as erased who was not");
        }
        for (secret, backup) in self.erased.take() {
            ensure!(retry(async || Ok(vault.decrypt(&secret).await?)).await?.is_none());
            // The store fails now and then, and a refusal is right too.
            for _ in 0..3 {
                let read = client.vault(&backup).decrypt(&secret).await;
                ensure!(!matches!(read, Ok(Some(_))), "an erased address decrypts again");
            }
        }
        Ok(())
    }
}

impl Product {
    /// Does what the vault's error advises if the metadata was lost with the identity that the key store knows.
    pub(super) async fn vouch_for_key_store(&self) -> anyhow::Result<()> {
        if !self.people.is_restored.get() {
            return Ok(());
        }
        let client = self.client(LOG).await?;
        let keys = &self.people.keys;
        retry(async || {
            let replayed = client.vault(keys).replay().await;
            let advice = replayed.as_ref().err().map(ToString::to_string).unwrap_or_default();
            // An error of the store shows in the next attempt.
            if advice.contains("`trusted`") {
                drop(keys.update("replayed", "trusted").await);
            } else if let Some(entry) = advice.split('`').find(|it| it.starts_with("log.")) {
                drop(keys.insert(entry, "default").await);
            }
            Ok(replayed.map(drop)?)
        })
        .await
    }

    /// Encrypts the addresses of two people, backs the key store up, and erases one of them.
    pub(super) async fn erase(&self) -> anyhow::Result<()> {
        let client = self.client(LOG).await?;
        let people = &self.people;
        let vault = client.vault(&people.keys);
        let [kept, erased] = ["kept", "erased"].map(|name| self.scene.unique(name));
        let encrypt = async |person| retry(async || Ok(vault.encrypt(person, "home").await?)).await;
        let of_kept = encrypt(&kept).await?;
        let of_erased = encrypt(&erased).await?;
        let backup = people.keys.backup();
        retry(async || Ok(vault.erase(&erased).await?)).await?;
        people.kept.borrow_mut().push(of_kept);
        people.erased.borrow_mut().push((of_erased, backup));
        Ok(())
    }

    /// Releases the erasures as the guide allows once no old backup is in use, and replaces the log by a restored one.
    pub(super) async fn forget_erasures(&self) -> anyhow::Result<()> {
        self.erase().await?;
        let client = self.client(LOG).await?;
        let replayed = retry(async || Ok(client.vault(&self.people.keys).replay().await?)).await?;
        client.advance_consumer(FIRST, "erasures", replayed).await?;
        // An expiry keeps the object with a partition's last transaction.
        self.wait_for_restore_point().await?;
        client.append(FIRST, AppendRequest::new("")).await?;
        let age = SHORT_AGE + std::time::Duration::from_micros(self.scene.serial());
        let settings = Some(LogSettings { retain_age: Some(age), ..LogSettings::default() });
        let change = LogChange { name: None, partitions: None, settings };
        let alter = OperatorRequest::AlterLog { name: LOG.to_owned(), change };
        let terminal = self.terminal();
        terminal
            .repeat("admin log alter", async |it, _| {
                Ok(Exit::granted(it.ask(alter.clone()).await?))
            })
            .await?;
        sleep(TRIMMING).await;
        self.expire().await?;

        let last = client.append(FIRST, AppendRequest::new("")).await?;
        terminal
            .run("admin log delete", async |it, _| delete_log(it, LOG, Some(TIMEOUT)).await)
            .await?;
        self.restore_deleted(LOG, LOG).await?;
        self.people.is_restored.set(true);
        let next = self.client(LOG).await?.append(FIRST, AppendRequest::new("")).await?;
        ensure!(
            next > last,
            "the deleted log had transaction {last}, and the restored one lacks it"
        );
        Ok(())
    }
}

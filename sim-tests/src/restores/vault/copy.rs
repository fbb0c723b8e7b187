//! Appends a log's values to a new log, as the restore of a partition's backup does, and erases a person there.

use anyhow::{Context, ensure};
use waltz_admin::operate::logs::NewLog;
use waltz_client::erasure::{KeyStore, VaultError};
use waltz_client::operator::LogSettings;
use waltz_client::{AppendRequest, PartitionId, Partitions};

use super::Process;
use crate::restores::retry;
use crate::restores::site::Site;

const LOG: &str = "copy";

pub(super) async fn check(site: &Site, original: &Process<'_>) -> anyhow::Result<()> {
    let scene = original.scene;
    let settings = LogSettings::default();
    let log = NewLog { name: LOG.to_owned(), partitions: 2, replicas: None, settings };
    site.terminal().create_log(log).await?;
    let (secret, person) = scene.pick(&original.people.secrets.borrow()).context("no value")?;
    // The ciphertext does not follow from the seed, and would make the trace differ between runs.
    let (scope_and_person, sealed) = secret.rsplit_once('.').context("not an encrypted value")?;
    let copied = format!("{scope_and_person}.{}", "A".repeat(sealed.len()));
    let partition = PartitionId(scene.below(2) as u32);
    let client = retry(async || {
        let client = site.connect(LOG).await?;
        client.set_partitions(Partitions::All).await?;
        client.append(partition, AppendRequest::new(format!("[{copied:?}]"))).await?;
        Ok(client)
    })
    .await?;

    let vault = client.vault(original.connection());
    for _ in 0..100 {
        match vault.erase(&person).await {
            Ok(()) => {
                let vault = original.client.vault(original.connection());
                let value = retry(async || Ok(vault.decrypt(&secret).await?)).await?;
                ensure!(value.is_none(), "the key of person {person} outlives the erasure");
                return Ok(());
            }
            Err(VaultError::Invalid(advice)) => {
                let (entry, scopes) = advised_entry(&advice).context(advice.clone())?;
                // If this fails, the next erasure repeats the advice.
                _ = original.keys.update(entry, scopes).await;
            }
            Err(_) => scene.pause_up_to(200).await,
        }
    }
    anyhow::bail!("the erasure of person {person} does not succeed")
}

/// Returns the name and the value that a refusal tells the operator to set.
fn advised_entry(advice: &str) -> Option<(&str, &str)> {
    let mut quoted = advice.split_once("set the store's entry `")?.1.split('`');
    Some((quoted.next()?, quoted.nth(1)?))
}

//! Manifests, their format and their storage. A manifest lists a cluster's logs at one point in time, with their
//! settings, their consumers and the end of each partition.
//!
//! ```text
//! PREFIX/cluster/00001798270000000000.catalog   written when logs, settings or consumers change (`publisher.rs`)
//! PREFIX/cluster/newest.catalog                 the newest restore point: all of its transactions are archived
//! PREFIX/cluster/pruned-7                       the objects of the deleted log 7 were removed
//! PREFIX/cluster/horizon-00001798270000000000   the archive begins with the manifest of this time (`expiry.rs`)
//! ```
//!
//! The long number is the manifest's time, in microseconds since 1970. The first line of a manifest is
//! `waltz catalog 1` and the CRC-32C of the rest in 8 hexadecimal digits. The rest is [`Manifest`] in JSON, where a
//! mark is the number of transactions up to it. Readers ignore unknown fields.

pub mod census;
pub(crate) mod publisher;
pub(crate) mod stall;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_core::cluster::{LogSettings, MAX_PARTITIONS};
use waltz_core::codec::crc::crc32c;
use waltz_core::id::{LogId, Mark, PartitionId};
use waltz_core::log::lineage::Lineage;
use waltz_core::time::WallTime;

use crate::error::ArchiveError;
use crate::format::stream::StreamError;
use crate::store::Archive;

const FOLDER: &str = "cluster";
pub(crate) const NEWEST: &str = "cluster/newest.catalog";
const MAGIC: &str = "waltz catalog ";
const VERSION: u32 = 1;

/// The logs of a cluster at one point in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// When the manifest was taken.
    pub time: WallTime,
    /// All logs, ascending; the first one is `default`.
    pub logs: Vec<ManifestLog>,
    /// The time of the timestamped manifest before this one, by which its loss is noticed. Version 0.1.1 wrote none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<WallTime>,
    /// Whether this is a copy of `newest.catalog`, kept because the cluster's partitions changed after it. Like that
    /// manifest, it proves that its transactions were archived.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_kept_point: bool,
}

/// A log at a manifest's time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestLog {
    /// Its number.
    pub id: LogId,
    /// Its name.
    pub name: String,
    /// Its settings.
    pub settings: LogSettings,
    /// Whether the nodes leave it out of the archive.
    pub is_exempt: bool,
    /// Its partitions, from 0 on.
    pub partitions: Vec<ManifestPartition>,
}

/// A partition in a manifest. Partitions can't all be queried at the same instant, so each is queried once before the
/// manifest's time and once after it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestPartition {
    /// The names that its log has had.
    pub lineage: Lineage,
    /// What was trimmed. In a partition's first manifest, only what was trimmed before its first object.
    pub start: Mark,
    /// What was committed before the manifest's time.
    pub before: Mark,
    /// What was committed after it.
    pub after: Mark,
    /// The marks of its consumers before the manifest's time, by name. Archives are not included.
    pub consumers: BTreeMap<String, Mark>,
}

impl Manifest {
    /// A manifest that has no predecessor.
    pub fn new(time: WallTime, logs: Vec<ManifestLog>) -> Self {
        Self { time, logs, previous: None, is_kept_point: false }
    }

    /// The log of this number.
    pub fn log(&self, id: LogId) -> Option<&ManifestLog> {
        self.logs.binary_search_by_key(&id, |log| log.id).ok().map(|index| &self.logs[index])
    }

    /// One partition.
    pub fn partition(&self, id: PartitionId) -> Option<&ManifestPartition> {
        self.log(id.log())?.partitions.get(id.within_log().0 as usize)
    }

    /// All partitions, ascending.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &ManifestPartition)> {
        self.logs.iter().flat_map(|log| {
            (0..).map(|number| PartitionId::of(log.id, number)).zip(&log.partitions)
        })
    }

    /// Whether another one differs in nothing but its time and its marks.
    pub fn is_like(&self, other: &Self) -> bool {
        let has_like = |one: &ManifestLog, other: &ManifestLog| {
            let mut pairs = one.partitions.iter().zip(&other.partitions);
            (one.id, &one.name, &one.settings) == (other.id, &other.name, &other.settings)
                && one.is_exempt == other.is_exempt
                && one.partitions.len() == other.partitions.len()
                && pairs.all(|(one, other)| {
                    one.lineage == other.lineage && one.consumers.keys().eq(other.consumers.keys())
                })
        };
        self.logs.len() == other.logs.len()
            && self.logs.iter().zip(&other.logs).all(|(one, other)| has_like(one, other))
    }

    fn encode(&self) -> Bytes {
        let json = serde_json::to_string(self).expect("it has texts and numbers") + "\n";
        format!("{MAGIC}{VERSION} {:08x}\n{json}", crc32c(json.as_bytes())).into()
    }

    fn decode(bytes: &[u8]) -> Result<Self, StreamError> {
        let damaged = |reason: &str| StreamError::Damaged { offset: 0, reason: reason.to_owned() };
        let parts = || {
            let (head, json) = std::str::from_utf8(bytes).ok()?.split_once('\n')?;
            let (version, checksum) = head.strip_prefix(MAGIC)?.split_once(' ')?;
            Some((version.parse().ok()?, checksum, json))
        };
        let (found, checksum, json) = parts().ok_or_else(|| damaged("it is not a manifest"))?;
        if found != VERSION {
            return Err(StreamError::Version { found, read: VERSION });
        }
        if checksum != format!("{:08x}", crc32c(json.as_bytes())) {
            return Err(damaged("its checksum is not what was written"));
        }
        let manifest: Self = serde_json::from_str(json).map_err(|it| damaged(&it.to_string()))?;
        match manifest.is_valid() {
            true => Ok(manifest),
            false => Err(damaged("its list of logs is invalid")),
        }
    }

    fn is_valid(&self) -> bool {
        let count: usize = self.logs.iter().map(|log| log.partitions.len()).sum();
        self.logs.first().is_some_and(|log| log.id == LogId::DEFAULT)
            && self.logs.is_sorted_by(|one, next| one.id < next.id)
            && self.logs.iter().all(|log| log.id <= LogId::LAST && !log.partitions.is_empty())
            && count <= MAX_PARTITIONS as usize
            && self
                .partitions()
                .all(|(_, one)| one.before <= one.after && one.after.count() < 1 << 63)
    }
}

/// A listing of an archive's manifests, without `newest.catalog`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Manifests {
    /// Their times.
    pub times: BTreeSet<WallTime>,
    /// The deleted logs whose objects were removed.
    pub pruned: BTreeSet<LogId>,
    /// The time of the first manifest, if older restore points have expired.
    pub horizon: Option<WallTime>,
}

impl Archive {
    /// Lists its manifests.
    ///
    /// # Errors
    /// When the store can't tell.
    pub async fn catalogs(&self) -> Result<Manifests, ArchiveError> {
        let mut all = self.stored_manifests().await?;
        if let Some(horizon) = all.horizon {
            all.times = all.times.split_off(&horizon);
            // If that manifest is lost, reading it fails.
            all.times.insert(horizon);
        }
        Ok(all)
    }

    /// Makes a manifest the archive's first one, and removes those before it.
    pub(crate) async fn begin_with(&self, first: &Manifest) -> Result<(), ArchiveError> {
        self.add_catalog(first).await?;
        self.catalog(first.time).await?;
        self.put_note(&format!("{FOLDER}/horizon-{:020}", first.time.0), Bytes::from_static(b"\n"))
            .await?;
        for time in self.stored_manifests().await?.times.range(..first.time) {
            self.remove_note(&name_of(*time)).await?;
        }
        Ok(())
    }

    /// Also lists the expired manifests that an interrupted command has left.
    async fn stored_manifests(&self) -> Result<Manifests, ArchiveError> {
        let names = self.notes(FOLDER).await?;
        let time = |name: &String| name.strip_suffix(".catalog")?.parse().ok().map(WallTime);
        let log = |name: &String| name.strip_prefix("pruned-")?.parse().ok().map(LogId);
        let times = names.iter().filter_map(time).collect();
        let horizon = names
            .iter()
            .filter_map(|name| name.strip_prefix("horizon-")?.parse().ok())
            .max()
            .map(WallTime);
        Ok(Manifests { times, horizon, pruned: names.iter().filter_map(log).collect() })
    }

    /// Reads the manifest with this timestamp.
    ///
    /// # Errors
    /// When it can't be read, or is damaged.
    pub async fn catalog(&self, time: WallTime) -> Result<Manifest, ArchiveError> {
        let name = name_of(time);
        let bytes = self.required_note(&name).await?;
        self.decoded(&name, &bytes)
    }

    /// Reads the manifest of the newest restore point, if there is one.
    ///
    /// # Errors
    /// When it can't be read, or is damaged.
    pub async fn newest_catalog(&self) -> Result<Option<Manifest>, ArchiveError> {
        self.note(NEWEST).await?.map(|bytes| self.decoded(NEWEST, &bytes)).transpose()
    }

    /// Stores a manifest under its timestamp.
    ///
    /// # Errors
    /// When the write fails.
    pub async fn add_catalog(&self, manifest: &Manifest) -> Result<(), ArchiveError> {
        self.put_note(&name_of(manifest.time), manifest.encode()).await
    }

    /// Publishes a manifest as the newest restore point. The archive must contain all of its transactions.
    ///
    /// # Errors
    /// When the write fails.
    pub async fn complete(&self, manifest: &Manifest) -> Result<(), ArchiveError> {
        self.put_note(NEWEST, manifest.encode()).await
    }

    /// Marks a deleted log as no longer restorable, before its objects are removed.
    ///
    /// # Errors
    /// When the write fails.
    pub async fn give_up(&self, log: LogId) -> Result<(), ArchiveError> {
        self.put_note(&format!("{FOLDER}/pruned-{}", log.0), Bytes::from_static(b"\n")).await
    }

    fn decoded(&self, name: &str, bytes: &[u8]) -> Result<Manifest, ArchiveError> {
        let object = format!("{}/{name}", self.url().trim_end_matches('/'));
        Manifest::decode(bytes).map_err(|source| ArchiveError::Damaged { object, source })
    }
}

pub(crate) fn name_of(time: WallTime) -> String {
    format!("{FOLDER}/{:020}.catalog", time.0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use waltz_core::id::{CreationId, TransactionId};

    use super::*;

    const GOLDEN: &[u8] = include_bytes!("../../golden/1.catalog");

    fn manifest() -> Manifest {
        let mark = |count| Mark::before(TransactionId(count));
        let partition = ManifestPartition {
            lineage: Lineage::new(CreationId(u64::MAX), vec![(CreationId(7), mark(3))]),
            start: mark(2),
            before: mark(10),
            after: mark(12),
            consumers: [("audit".to_owned(), mark(5))].into(),
        };
        let log = |id, name: &str, settings| {
            let name = name.to_owned();
            let partitions = vec![partition.clone()];
            ManifestLog { id: LogId(id), name, settings, is_exempt: false, partitions }
        };
        let settings = LogSettings {
            retain_bytes: Some(1024),
            retain_age: Some(Duration::from_secs(60)),
            quota_bytes: Some(4096),
            region: Some("eu".to_owned()),
        };
        let logs = vec![log(0, "default", LogSettings::default()), log(3, "orders", settings)];
        Manifest::new(WallTime(1_798_270_000_000_000), logs)
    }

    #[test]
    fn the_first_format_is_read_and_written_as_it_was() {
        assert_eq!(Manifest::decode(GOLDEN).unwrap(), manifest());
        assert_eq!(manifest().encode(), GOLDEN);
    }

    #[test]
    fn the_optional_fields_are_read_and_written_as_they_were() {
        let golden = include_bytes!("../../golden/1-linked.catalog");
        let previous = Some(WallTime(1_798_260_000_000_000));
        let linked = Manifest { previous, is_kept_point: true, ..manifest() };
        assert_eq!(Manifest::decode(golden).unwrap(), linked);
        assert_eq!(linked.encode(), golden[..]);
    }

    #[test]
    fn no_changed_or_missing_byte_goes_unnoticed() {
        for at in 0..GOLDEN.len() {
            let mut bytes = GOLDEN.to_vec();
            bytes[at] ^= 1;
            assert!(Manifest::decode(&bytes).is_err(), "{at}");
            assert!(Manifest::decode(&GOLDEN[..at]).is_err(), "{at}");
        }
        let invalid = Manifest { logs: manifest().logs.split_off(1), ..manifest() };
        assert!(Manifest::decode(&invalid.encode()).is_err());
    }
}

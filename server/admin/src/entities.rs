//! Entities as `waltz entity --json` and HTTP report them, and the check of the role that a repair needs.
//!
//! A change is embedded as its own text, so that no number is rounded. `serde_json::to_value` would parse it.

use std::time::SystemTime;

use humantime::format_rfc3339_micros;
use serde::Serialize;
use serde_json::value::RawValue;
use waltz_client::operator::OperateError;
use waltz_client::operator::entities::{
    ChangeEntry, ChangePage, EntityId, EntityJobs, KeyPage, RecordedLayout, Repair,
};
use waltz_client::{Client, PartitionId};
use waltz_core::cluster::SYSTEM_PREFIX;

use crate::timeline::UnfinishedJob;

/// A kind and its layout.
#[derive(Debug, Serialize)]
pub struct KindLine {
    pub kind: String,
    pub partitions: u32,
    /// `None` if it is a function of the application.
    pub home: Option<String>,
}

impl KindLine {
    pub fn new(kind: String, layout: &RecordedLayout) -> Self {
        let home = layout.home.as_ref().map(ToString::to_string);
        Self { kind, partitions: layout.partitions, home }
    }
}

/// See [`KeyPage`].
#[derive(Debug, Serialize)]
pub struct KeysJson {
    pub keys: Vec<String>,
    pub next: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
}

impl KeysJson {
    pub fn new(KeyPage { keys, next, is_incomplete }: KeyPage) -> Self {
        Self { keys, next: next.map(|it| it.to_string()), incomplete: is_incomplete }
    }
}

/// See [`ChangePage`].
#[derive(Debug, Serialize)]
pub struct ChangesJson {
    pub kind: String,
    pub key: String,
    pub partition: Option<u32>,
    pub version: String,
    pub next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trimmed: Option<u64>,
    pub entries: Vec<EntryJson>,
}

impl ChangesJson {
    pub fn new(entity: &EntityId, page: ChangePage) -> Self {
        Self {
            kind: entity.kind.clone(),
            key: entity.key.clone(),
            partition: page.partition.map(|it| it.0),
            version: page.version.to_string(),
            next: page.next.map(|it| it.to_string()),
            trimmed: page.trimmed.map(|it| it.0),
            entries: page.entries.into_iter().map(EntryJson::new).collect(),
        }
    }
}

/// See [`ChangeEntry`].
#[derive(Debug, Serialize)]
pub struct EntryJson {
    pub id: u64,
    pub time: Option<String>,
    pub changes: Vec<Box<RawValue>>,
    pub others: Vec<EntityId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repair: Option<RepairJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreadable: Option<String>,
}

impl EntryJson {
    pub fn new(entry: ChangeEntry) -> Self {
        let ChangeEntry { id, time, changes, others, repair, unreadable } = entry;
        // JSON has these characters only between its tokens, and they would break the output's one line for each value.
        let embed = |change: &String| {
            RawValue::from_string(change.replace(['\n', '\r', '\t'], " "))
                .expect("an entry has only changes that are JSON")
        };
        let repair = repair.map(|Repair { id, time, reason, replaced }| RepairJson {
            id: id.0,
            time: rfc3339(time),
            reason,
            replaced,
        });
        let changes = changes.iter().map(embed).collect();
        Self { id: id.0, time: rfc3339(time), changes, others, repair, unreadable }
    }
}

/// See [`Repair`].
#[derive(Debug, Serialize)]
pub struct RepairJson {
    pub id: u64,
    pub time: Option<String>,
    pub reason: String,
    pub replaced: Vec<String>,
}

/// See [`EntityJobs`].
#[derive(Debug, Serialize)]
pub struct JobsJson {
    pub jobs: Vec<UnfinishedJob>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_more: bool,
}

impl JobsJson {
    pub fn new(EntityJobs { jobs, has_more }: EntityJobs) -> Self {
        let jobs = jobs.into_iter().map(|(worker, job)| UnfinishedJob { worker, job: job.into() });
        Self { jobs: jobs.collect(), has_more }
    }
}

fn rfc3339(time: Option<SystemTime>) -> Option<String> {
    time.map(|time| format_rfc3339_micros(time).to_string())
}

/// Checks that the client has the role `admin`. To the nodes a repair is an ordinary append, so they don't check that.
///
/// # Errors
/// When the client lacks the role, or no node answers.
pub async fn require_admin(client: &Client) -> Result<(), OperateError> {
    // Only admins may remove the nodes' own consumers, and none has this name.
    match client.remove_consumer(PartitionId(0), SYSTEM_PREFIX).await {
        Ok(()) | Err(OperateError::Refused(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

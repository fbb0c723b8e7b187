//! `Kind`: an entity type's code and settings, and the clients through which it reaches the log.

use std::sync::Arc;

use waltz_protocol::planted::Planted;

use super::error::EntityError;
use super::format::Name;
use super::model::Model;
use super::refusals::Refusals;
use crate::connection::client::Client;

#[derive(Clone)]
pub(super) struct Kind {
    /// The name of the type in the log.
    pub(super) text: Arc<str>,
    /// The application's client.
    pub(super) owner: Client,
    /// The client that reads and appends: the owner, or its companion if the owner has a read model. A companion
    /// may not know the cluster yet, so only rounds search through it, which wait for its feed first.
    pub(super) client: Client,
    pub(super) model: Arc<dyn Model>,
    pub(super) partitions: u32,
    pub(super) planted: Planted,
    /// Whether the owner's read model gets the changes of this type.
    pub(super) has_read_model: bool,
    /// `false` for the entities of `codeless.rs`.
    pub(super) has_code: bool,
    pub(super) refusals: Arc<Refusals>,
}

impl Kind {
    pub(super) fn new(owner: Client, text: &str, model: Arc<dyn Model>, partitions: u32) -> Self {
        Self {
            text: text.into(),
            client: owner.for_entities(),
            has_read_model: owner.shared.read_model_kinds().iter().any(|kind| kind == text),
            owner,
            model,
            partitions,
            planted: Planted::NONE,
            has_code: true,
            refusals: Arc::default(),
        }
    }

    /// Fails if the log is known to lack some of the type's partitions.
    pub(super) fn check_partitions(&self) -> Result<(), EntityError> {
        let (partitions, in_log) =
            (self.partitions, self.owner.partitions().max(self.client.partitions()));
        match self.has_code && (1..partitions).contains(&in_log) {
            true => Err(EntityError::TooFewPartitions {
                kind: self.text.to_string(),
                partitions,
                in_log,
            }),
            false => Ok(()),
        }
    }

    pub(super) fn name<'a>(&'a self, key: &'a str) -> Name<'a> {
        Name { kind: &self.text, key }
    }
}

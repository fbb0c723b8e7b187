//! [`Caller`]: the cluster clients that present one token, and look-ups in what the nodes tell them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;
use waltz_client::errors::{ClientError, ConnectError};
use waltz_client::operator::LogId;
use waltz_client::{Client, ClientConfig, CreationId};
use waltz_core::cluster::kafka::{KafkaQuestion, KafkaView, NO_LOG, Selection, Topic};

use crate::epoch::Epochs;
use crate::error::{ErrorCode, Result, unavailable};
use crate::lock;
use crate::tenant::Tenant;

/// How many logs a caller stays connected to. Open feeds don't count, as they have their own connections.
const CACHED_LOGS: usize = 16;

pub(crate) type Connect =
    Arc<dyn Fn(ClientConfig) -> BoxFuture<'static, Result<Client, ConnectError>> + Send + Sync>;

/// The cluster clients that present one token, or none.
pub struct Caller {
    /// A client of no log, for metadata and offsets.
    pub(crate) client: Client,
    pub(crate) tenant: Tenant,
    /// The permit for the one unsent response that may exceed the token's share of the memory.
    pub(crate) excess: Semaphore,
    config: ClientConfig,
    connect: Connect,
    /// The newest client is first.
    logs: Mutex<VecDeque<(LogId, Client)>>,
}

impl Caller {
    pub(crate) async fn connect(
        config: ClientConfig,
        connect: Connect,
        tenant: Tenant,
    ) -> Result<Self, ConnectError> {
        let client = connect(config.clone().log(NO_LOG)).await?;
        Ok(Self {
            client,
            tenant,
            excess: Semaphore::new(1),
            config,
            connect,
            logs: Mutex::default(),
        })
    }

    pub(crate) async fn view(
        &self,
        topics: Selection,
        groups: Selection,
    ) -> Result<KafkaView, ClientError> {
        self.client.kafka_view(KafkaQuestion { topics, groups }).await
    }

    pub(crate) async fn topics(&self, topics: Selection) -> Result<Topics, ClientError> {
        Ok(Topics::take_from(&mut self.view(topics, Selection::Nothing).await?))
    }

    /// Returns a client of a topic's log.
    pub(crate) async fn log(&self, topic: &Topic) -> Result<Client> {
        let is_usable = |(log, client): &&(LogId, Client)| *log == topic.log && !client.is_spent();
        if let Some((_, client)) = lock(&self.logs).iter().find(is_usable) {
            return Ok(client.clone());
        }
        let config = match topic.log {
            LogId::DEFAULT => self.config.clone(),
            _ => self.config.clone().log_while_named(&topic.name),
        };
        let client = (self.connect)(config).await.map_err(unavailable)?;
        if client.log_number().unwrap_or_default() != topic.log {
            return Err(unavailable(format_args!(
                "another log has just got the name {}",
                topic.name
            )));
        }
        let mut logs = lock(&self.logs);
        logs.retain(|(log, client)| *log != topic.log && !client.is_spent());
        logs.push_front((topic.log, client.clone()));
        logs.truncate(CACHED_LOGS);
        Ok(client)
    }
}

/// Returns a selection that includes these names.
pub(crate) fn including<'a>(names: impl IntoIterator<Item = &'a String>) -> Selection {
    let each = names.into_iter().map(|name| Selection::named(name));
    each.reduce(|all, one| if all == one { all } else { Selection::All })
        .unwrap_or(Selection::Nothing)
}

/// Topics by name. `None` stands for a topic that the caller may not read.
#[derive(Debug)]
pub(crate) struct Topics(BTreeMap<String, Option<Topic>>);

impl Topics {
    pub(crate) fn take_from(view: &mut KafkaView) -> Self {
        let readable = view.topics.drain(..).map(|topic| (topic.name.clone(), Some(topic)));
        Self(readable.chain(view.denied.drain(..).map(|name| (name, None))).collect())
    }

    pub(crate) fn readable(&self) -> impl Iterator<Item = &Topic> {
        self.0.values().flatten()
    }

    pub(crate) fn is_denied(&self, name: &str) -> bool {
        matches!(self.0.get(name), Some(None))
    }

    pub(crate) fn get(&self, name: &str) -> Result<&Topic> {
        let topic = self.0.get(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        topic.as_ref().ok_or(ErrorCode::TopicAuthorizationFailed)
    }

    /// Returns the identities of a topic's partitions, or none if the caller sees no such topic.
    pub(crate) fn logs(&self, name: &str) -> Vec<CreationId> {
        let partitions = self.get(name).into_iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.lineage.log()).collect()
    }

    pub(crate) fn epochs(&self, name: &str, partition: u32) -> Result<Epochs<'_>> {
        let topic = self.get(name)?;
        let partition =
            topic.partitions.get(partition as usize).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok(Epochs { log: topic.log, lineage: &partition.lineage })
    }
}

//! The requests that only the Kafka listener makes.

use waltz_core::client::{Answer, NodeQuestion};
use waltz_core::cluster::kafka::{KafkaQuestion, KafkaView};
use waltz_core::id::{Mark, PartitionId};

use crate::channel::call::{Question, ask};
use crate::client::Client;
use crate::error::ClientError;

impl Client {
    /// Returns brokers, topics and committed offsets, as one node knows them.
    ///
    /// # Errors
    /// When no node answers in time, or the node's version does not support the request.
    #[doc(hidden)]
    pub async fn kafka_view(&self, question: KafkaQuestion) -> Result<KafkaView, ClientError> {
        let question = NodeQuestion::Kafka(question);
        match ask(&self.calls, Question::AskNode { node: None, question }).await? {
            Answer::Kafka(view) => Ok(*view),
            other => unreachable!("expected topics and groups, got {other:?}"),
        }
    }

    /// Like [`Self::end_of`], but linearizable: a quorum of replicas confirms the mark.
    ///
    /// # Errors
    /// When no server of the partition answers in time.
    #[doc(hidden)]
    pub async fn confirmed_end(&self, partition: PartitionId) -> Result<Mark, ClientError> {
        let question = NodeQuestion::End(partition);
        match ask(&self.calls, Question::AskNode { node: None, question }).await? {
            Answer::End(mark) => Ok(mark),
            other => unreachable!("expected a mark, got {other:?}"),
        }
    }
}

//! The request that only the Kafka listener makes.

use waltz_core_client::{Answer, NodeQuestion};
use waltz_protocol::cluster::kafka::{KafkaQuestion, KafkaView};

use crate::connection::channel::call::{Question, ask};
use crate::connection::client::Client;
use crate::values::error::ClientError;

impl Client {
    /// Returns brokers, topics and committed offsets, as one node knows them.
    ///
    /// # Errors
    /// When no node answers in time.
    #[doc(hidden)]
    pub async fn kafka_view(&self, question: KafkaQuestion) -> Result<KafkaView, ClientError> {
        let question = NodeQuestion::Kafka(question);
        match ask(&self.calls, Question::AskNode { node: None, question }).await? {
            Answer::Kafka(view) => Ok(*view),
            other => unreachable!("expected topics and groups, got {other:?}"),
        }
    }
}

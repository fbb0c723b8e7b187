//! Answers a Kafka listener's questions about brokers, topics and committed offsets.

use waltz_cluster::metadata::Name;
use waltz_io::Context;
use waltz_protocol::access::Role;
use waltz_protocol::cluster::kafka::{KafkaQuestion, KafkaView};
use waltz_protocol::id::LogId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::{FetchRefusal, Message, ServerReply};

use super::Body;
use super::operators::{Asked, Question, READ_TIMEOUT};
use crate::planted::NodeBug;

impl Body {
    /// Answers from the node's cache. A question about one group in one topic first waits until the coordinator has
    /// confirmed the cached offsets.
    pub(super) fn on_kafka_question(
        &mut self,
        cx: &mut Context<'_>,
        asked: Asked,
        question: KafkaQuestion,
    ) {
        let is_confirming = !self.config.planted.has(NodeBug::OffsetsFromCache);
        let Some(key) = question.group_key().filter(|_| is_confirming) else {
            return self.answer_kafka_question(cx, asked, question, true);
        };
        // Reads of topics that the client does not see share the places of one log in the agent's queue.
        let topics = self.kafka_view(asked.0, question).topics;
        let log = topics.first().map_or(LogId::LAST, |topic| topic.log);
        match self.agent.read(Name::Group(key), log, cx.now + READ_TIMEOUT) {
            Ok(read) => {
                _ = self.operators.questions.insert(read, (asked, Question::Kafka(question)))
            }
            Err(_) => self.answer_kafka_question(cx, asked, question, false),
        }
    }

    pub(super) fn answer_kafka_question(
        &mut self,
        cx: &mut Context<'_>,
        (conn, call): Asked,
        question: KafkaQuestion,
        is_confirmed: bool,
    ) {
        let reply = match self.agent.directory().cluster() {
            // This node has not heard of the cluster yet; another one may have.
            None => ServerReply::FetchRefused { call, reason: FetchRefusal::NotOwner },
            Some(_) => {
                let is_current = is_confirmed && self.agent.is_current(cx.now);
                let brokers = self.agent.kafka_brokers();
                let view = KafkaView { is_current, brokers, ..self.kafka_view(conn, question) };
                ServerReply::Kafka { call, view }
            }
        };
        self.links.send(cx, conn, &Message::Server(reply));
    }

    fn kafka_view(&self, conn: ConnectionId, question: KafkaQuestion) -> KafkaView {
        self.agent.directory().kafka_view(question, |log| self.has_role_in(conn, log, Role::Reader))
    }
}

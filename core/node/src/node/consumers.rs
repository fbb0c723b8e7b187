//! Lists the registered consumers of the partitions that this node serves.

use waltz_cluster::metadata::Name;
use waltz_io::Context;
use waltz_protocol::id::PartitionId;
use waltz_protocol::wire::{ConsumerStatus, FetchRefusal, Message, ServerReply};

use super::Body;
use super::operators::{Asked, Question, READ_TIMEOUT};

impl Body {
    /// Answers from the node's copy of the metadata. If the request names a partition, the coordinator
    /// first has to confirm that partition's consumers.
    pub(super) fn on_consumers_request(
        &mut self,
        cx: &mut Context<'_>,
        asked: Asked,
        confirm: Option<PartitionId>,
    ) {
        let Some(partition) = confirm else {
            return self.list_consumers(cx, asked);
        };
        let deadline = cx.now + READ_TIMEOUT;
        if self.partitions.contains_key(&partition)
            && let Ok(read) = self.agent.read(Name::Consumers(partition), partition.log(), deadline)
        {
            self.operators.questions.insert(read, (asked, Question::Consumers(partition)));
        } else {
            self.on_consumers_read(cx, asked, partition, false);
        }
    }

    /// Sends the list if the coordinator has confirmed the partition's consumers, and the list includes them.
    pub(super) fn on_consumers_read(
        &mut self,
        cx: &mut Context<'_>,
        (conn, call): Asked,
        partition: PartitionId,
        is_confirmed: bool,
    ) {
        if is_confirmed && self.partitions.contains_key(&partition) {
            return self.list_consumers(cx, (conn, call));
        }
        let reason =
            "this node does not serve the partition, or got no answer from the coordinator";
        let reply =
            ServerReply::FetchRefused { call, reason: FetchRefusal::Failed(reason.to_owned()) };
        self.links.send(cx, conn, &Message::Server(reply));
    }

    fn list_consumers(&mut self, cx: &mut Context<'_>, (conn, call): Asked) {
        let directory = self.agent.directory();
        let time = cx.time;
        let served = self.partitions.iter().flat_map(|(&partition, server)| {
            let listed = directory.listed_consumers(partition, self.config.archives);
            listed.into_iter().map(move |one| ConsumerStatus {
                partition,
                name: one.name.to_string(),
                applied: one.applied,
                other_log: one.other_log,
                lag: server.lag(one.consumed, time),
            })
        });
        let reply = ServerReply::Consumers { call, consumers: served.collect() };
        self.links.send(cx, conn, &Message::Server(reply));
    }
}

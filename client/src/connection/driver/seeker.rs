//! Resolves an attempt in doubt when the client that sent it can't, because that client has stopped or its feed is
//! already past the attempt.
//!
//! A separate state machine with the same client id mounts the partition at a mark that is known to precede the
//! attempt. This fences all older mounts of that id. The server reports the new mount as ready only after all earlier
//! appends are decided and delivered, so an attempt that has not appeared by then will never commit. The question is
//! registered before the state machine starts, because it does not remember past transactions.

use std::sync::Arc;

use tokio::sync::oneshot;
use waltz_core_client::{Answer, ClientConfig, ClientMachine, InDoubt, Partitions, Unanswered};
use waltz_protocol::wire::{FeedMode, Refusal};

use super::{Handles, start};
use crate::connection::channel::call::{Call, Question};
use crate::connection::channel::queue::call_queue;
use crate::connection::dynamic::AnyRuntime;
use crate::connection::shared::Shared;
use crate::connection::telemetry::Telemetry;
use crate::values::callbacks::NoDatabase;

/// Determines whether an attempt in doubt was committed.
pub(super) async fn seek(
    runtime: AnyRuntime,
    config: ClientConfig,
    in_doubt: InDoubt,
) -> Result<Answer, Unanswered> {
    let partitions = Partitions::from_iter([in_doubt.partition()]);
    let attempt = in_doubt.cluster;
    let config = config.cluster(attempt).partitions(partitions).feed(FeedMode::Headers);
    let (calls, receiver) = call_queue();
    let (done, answer) = oneshot::channel();
    let question = Question::Resolve(in_doubt);
    calls.send(Call::Ask { question, done }).map_err(|_| Unanswered::Closed)?;
    let shared = Shared::new(config.max_pending, config.max_pending_bytes, Telemetry::silent());
    let handles =
        Handles { calls: receiver, weak: calls.downgrade(), shared, hand_on_errors: true };
    let client = in_doubt.req_id.client;
    let machine = ClientMachine::succeeding(client, config.clone(), runtime.random());
    start(runtime, machine, config, Arc::new(NoDatabase::after(in_doubt.mark)), handles);
    match answer.await.unwrap_or(Err(Unanswered::Closed)) {
        Err(Unanswered::Hello(Refusal::Cluster(client))) => {
            Err(Unanswered::OtherCluster { attempt, client })
        }
        answer => answer,
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::{ClientId, ClusterKey, Generation, Mark, ReqId};

    use super::*;
    use crate::connection::tests::loopback::{CLUSTER, Loopback, P};

    #[tokio::test]
    async fn a_cluster_that_the_attempt_was_not_sent_to_is_not_asked() {
        let client = ClientId(7);
        let generation = Generation(1);
        let sequence = 0;
        let req_id = ReqId { client, generation, partition: P, sequence };
        let attempt = ClusterKey(CLUSTER.0 + 1);
        let in_doubt = InDoubt { cluster: attempt, req_id, mark: Mark::NONE };
        let runtime = AnyRuntime::new(Loopback::default());
        let sought = seek(runtime, ClientConfig::new(["here"]), in_doubt).await;
        assert_eq!(sought, Err(Unanswered::OtherCluster { attempt, client: CLUSTER }));
    }
}

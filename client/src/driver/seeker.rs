//! Finds out how an attempt ended when its own client can't tell, because that client has ended or
//! has followed the log past the attempt.
//!
//! A machine of the same client id mounts the partition anew, at a mark up to which the log is
//! known not to have the attempt. From then on a server refuses everything that older mounts of
//! that id send. It calls the new mount ready only when everything from before is decided and fed.
//! So an attempt that has not come by then never will. The machine is asked before it starts: it
//! remembers nothing that came by earlier.

use std::sync::Arc;

use tokio::sync::oneshot;
use waltz_core::client::{Answer, ClientConfig, ClientMachine, InDoubt, Partitions, Unanswered};
use waltz_core::wire::{FeedMode, Refusal};
use waltz_runtime::Runtime;

use super::{Handles, start};
use crate::callbacks::NoDatabase;
use crate::channel::call::{Call, Question};
use crate::channel::queue::call_queue;
use crate::shared::Shared;
use crate::telemetry::Telemetry;

/// What became of an attempt.
pub(super) async fn seek<R: Runtime>(
    runtime: R,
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
    use waltz_core::id::{ClientId, ClusterKey, Generation, Mark, ReqId};

    use super::*;
    use crate::tests::loopback::{CLUSTER, Loopback, P};

    #[tokio::test]
    async fn a_cluster_that_the_attempt_was_not_sent_to_is_not_asked() {
        let (client, generation, sequence) = (ClientId(7), Generation(1), 0);
        let req_id = ReqId { client, generation, partition: P, sequence };
        let attempt = ClusterKey(CLUSTER.0 + 1);
        let in_doubt = InDoubt { cluster: attempt, req_id, mark: Mark::NONE };
        let sought = seek(Loopback::default(), ClientConfig::new(["here"]), in_doubt).await;
        assert_eq!(sought, Err(Unanswered::OtherCluster { attempt, client: CLUSTER }));
    }
}

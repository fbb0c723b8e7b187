//! Decommissions a node by the documented procedure, and reuses its id for a new node.

use madsim::time::sleep;
use waltz_client::{NodeId, OperatorRequest, PartitionStatus};

use super::{FOUNDER, LOOKS, Operator, PAUSE, Pace, Survey, node, process};

impl Operator {
    pub(super) async fn leave(&mut self, pace: Pace) -> Result<(), String> {
        let index = self.below(self.nodes);
        let leaving = node(index);
        self.note(format_args!("{leaving} leaves"));
        self.empty(leaving).await?;
        self.cluster.lose_disk(index);
        if index == FOUNDER {
            self.cluster.replace_founder();
        }
        self.forget(leaving).await?;
        // Nobody misses it.
        self.settle().await?;
        self.rest(pace).await;
        self.cluster.replace_disk(index);
        Ok(())
    }

    /// Moves all replicas to other nodes, and has others serve.
    async fn empty(&mut self, leaving: NodeId) -> Result<(), String> {
        let client = self.connect(0..self.nodes).await;
        let stays = |node| process(node) != process(leaving);
        for _ in 0..LOOKS {
            for request in [
                OperatorRequest::DrainStorage { node: leaving, drained: true },
                OperatorRequest::DrainServer { node: leaving, drained: true },
            ] {
                drop(client.operate(request).await);
            }
            sleep(PAUSE).await;
            let Some(survey) = Survey::take(&client, &self.cluster).await else { continue };
            let has_left = |status: &PartitionStatus| {
                status.members.nodes().all(stays) && self.is_whole(status)
            };
            let served = survey.served();
            let all_served =
                survey.view.partitions.iter().all(|it| served.contains_key(&it.partition));
            let staying: Vec<_> = served.into_values().filter(|it| !has_left(it)).collect();
            if all_served && staying.is_empty() {
                return Ok(());
            }
            for status in staying {
                let wanted = status.target.as_ref().unwrap_or(&status.members);
                let nodes: Vec<_> = wanted.nodes().filter(|node| stays(*node)).collect();
                if nodes.len() == self.replicas as usize {
                    continue;
                }
                let nodes = self.filled_up(nodes, Some(process(leaving)));
                let request = OperatorRequest::SetReplicas { partition: status.partition, nodes };
                drop(client.operate(request).await);
            }
        }
        Err(format!("{leaving} is not emptied"))
    }

    /// Has the cluster forget a node that has ended.
    async fn forget(&mut self, left: NodeId) -> Result<(), String> {
        let client = self.connect(0..self.nodes).await;
        for _ in 0..LOOKS {
            sleep(PAUSE).await;
            let answer = client.operate(OperatorRequest::ForgetNode { node: left }).await;
            let Some(survey) = Survey::take(&client, &self.cluster).await else { continue };
            if survey
                .inspections
                .iter()
                .all(|one| one.nodes.iter().all(|it| process(it.node) != process(left)))
            {
                return Ok(());
            }
            self.note(format_args!("forgets {left}: {answer:?}"));
        }
        Err(format!("{left} is not forgotten"))
    }
}

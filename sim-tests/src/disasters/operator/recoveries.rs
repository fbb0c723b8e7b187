//! Destroys the founding node's disk, a majority of nodes or the cluster metadata, then recovers by the documented
//! procedure.

use madsim::time::sleep;
use waltz_client::{
    Client, NodeId, OperateError, OperatorRefusal, OperatorRequest, PartitionView, ReplicaSet,
};
use waltz_core::metadata_quorum::{Restoration, RestorationError, lacking, restoration};
use waltz_runtime_sim::Crash;

use super::{FOUNDER, LEASES, LOOKS, Operator, PAUSE, Pace, Survey, node, process};

impl Operator {
    /// The founder's new cluster is none that the others follow, so it stops, and its operator does as it is
    /// told then.
    pub(super) async fn found_again(&mut self) -> Result<(), String> {
        (0..self.nodes).for_each(|index| self.cluster.crash(index, Crash::Power));
        self.cluster.may_stop(FOUNDER);
        self.cluster.replace_disk(FOUNDER);
        self.pause(LEASES).await;
        (1..self.nodes).for_each(|index| self.cluster.boot(index));
        self.pause(LEASES).await;
        Ok(())
    }

    /// A majority is lost, and comes back in some way.
    pub(super) async fn recover(&mut self, pace: Pace) -> Result<(), String> {
        let client = self.connect(0..self.nodes).await;
        let view = client.cluster().await.map_err(|error| error.to_string())?;
        let survivors = self.some_nodes(self.nodes / 2);
        let left = |members: &ReplicaSet| -> Vec<NodeId> {
            members.nodes().filter(|member| survivors.contains(&process(*member))).collect()
        };
        if view.partitions.iter().any(|partition| left(&partition.replicas).is_empty()) {
            return Ok(());
        }
        let lost: Vec<_> = (0..self.nodes).filter(|index| !survivors.contains(index)).collect();
        lost.iter().for_each(|index| self.cluster.crash(*index, Crash::Power));
        sleep(LEASES * pace.slowness()).await;
        if self.outside || self.recover_record(&survivors).await {
            let client = self.connect(survivors.iter().copied()).await;
            self.recall(&client).await?;
            self.recover_partitions(&client, left).await?;
            self.pause(LEASES).await;
            if self.below(3) == 0 {
                // Nobody is up who knows that they were given up.
                survivors.iter().for_each(|index| self.cluster.crash(*index, Crash::Power));
                lost.iter().for_each(|index| self.cluster.boot(*index));
                sleep(LEASES).await;
                survivors.iter().for_each(|index| self.cluster.boot(*index));
            }
        }
        if lost.contains(&FOUNDER) {
            self.cluster.replace_founder();
        }
        for index in lost {
            self.pause(LEASES).await;
            match self.below(2) {
                0 => self.cluster.boot(index),
                _ => self.cluster.replace_disk(index),
            }
        }
        Ok(())
    }

    /// Recovers the cluster metadata on the surviving nodes. Returns whether it exists afterwards.
    async fn recover_record(&mut self, survivors: &[u32]) -> bool {
        let nodes: Vec<_> = survivors.iter().copied().map(node).collect();
        for index in survivors {
            let client = self.connect([*index]).await;
            let request = OperatorRequest::RecoverCluster { survivors: nodes.clone() };
            match client.operate(request).await {
                Err(OperateError::Refused(OperatorRefusal::NoReplica { .. })) => {}
                answer => {
                    self.note(format_args!("recovers the metadata: {answer:?}"));
                    return true;
                }
            }
        }
        false
    }

    async fn recover_partitions(
        &mut self,
        client: &Client,
        left: impl Fn(&ReplicaSet) -> Vec<NodeId>,
    ) -> Result<(), String> {
        for _ in 0..LOOKS {
            sleep(PAUSE).await;
            let Some(survey) = Survey::take(client, &self.cluster).await else { continue };
            let served = survey.served();
            let is_open =
                |one: &&PartitionView| served.get(&one.partition).is_some_and(|one| one.open);
            let closed: Vec<_> =
                survey.view.partitions.iter().filter(|one| !is_open(one)).collect();
            if closed.is_empty() && survey.is_coordinated() {
                return Ok(());
            }
            for PartitionView { partition, version, replicas, .. } in closed {
                let (partition, version, survivors) = (*partition, *version, left(replicas));
                let request = OperatorRequest::Recover { partition, survivors, version };
                let answer = client.operate(request).await;
                self.note(format_args!("recovers {partition}: {answer:?}"));
            }
        }
        Err("partitions are not recovered".to_owned())
    }

    pub(super) async fn restore(&mut self) -> Result<(), String> {
        let client = self.connect(0..self.nodes).await;
        let answer = client.operate(OperatorRequest::DeleteCluster).await;
        self.note(format_args!("deletes the cluster: {answer:?}"));
        for _ in 0..LOOKS {
            // A script goes on before all nodes have heard of its last command.
            if self.below(2) == 0 {
                self.pause(LEASES).await;
            }
            let Some(survey) = Survey::take(&client, &self.cluster).await else { continue };
            match restoration(survey.inspections, &survey.metadata_copy) {
                Ok(Restoration { replicas, partitions }) => {
                    let request = OperatorRequest::RestoreCluster { replicas, partitions };
                    let answer = client.operate(request).await;
                    self.note(format_args!("restores the cluster: {answer:?}"));
                }
                Err(RestorationError::Known { .. }) => return self.recall(&client).await,
                Err(error) => self.note(format_args!("can't restore the cluster: {error}")),
            }
        }
        Err("the cluster is not restored".to_owned())
    }

    /// Restores missing cluster metadata from the disks of the live nodes.
    async fn recall(&mut self, client: &Client) -> Result<(), String> {
        let mut lacks = "nobody coordinates".to_owned();
        for _ in 0..LOOKS {
            sleep(PAUSE).await;
            let Some(survey) = Survey::take(client, &self.cluster).await else { continue };
            if !survey.is_coordinated() {
                continue;
            }
            let recorded = survey.view.partitions.iter().map(|one| (one.partition, one.version));
            let (partitions, _) = lacking(
                &survey.inspections,
                &survey.metadata_copy,
                &recorded.collect(),
                &survey.served(),
            );
            let known = client.logs().await.unwrap_or_default();
            let holds = client.terms().await.unwrap_or_default();
            if partitions.is_empty() && survey.metadata_copy.is_in(&known, &holds) {
                return Ok(());
            }
            let copy = survey.metadata_copy;
            lacks =
                format!("it has {known:?} and {holds:?}; they have {copy:?} and {partitions:?}");
            let answer =
                client.operate(OperatorRequest::Recall { recollection: copy, partitions }).await;
            self.note(format_args!("restores missing metadata from disks: {answer:?}"));
        }
        Err(format!("the cluster metadata lacks entries that disks have: {lacks}"))
    }
}

//! Destroys the founding node's disk, a majority of nodes or the cluster metadata, and then recovers.

use madsim::time::sleep;
use waltz_admin::operate::cluster::delete_cluster;
use waltz_admin::operate::recovery::{PartitionRecovery, recover_cluster};
use waltz_client::operator::{NodeId, PartitionView};
use waltz_client::tools::survey::describe;
use waltz_core::cluster::DEFAULT_LOG;
use waltz_runtime_sim::Crash;

use super::{FOUNDER, LEASES, Operator, Pace, address, node, process};

impl Operator {
    /// The founder's new cluster is none that the others follow, so it stops, and its operator does as it is
    /// told then.
    pub(super) async fn found_again(&mut self) -> anyhow::Result<()> {
        (0..self.nodes).for_each(|index| self.cluster.crash(index, Crash::Power));
        self.cluster.may_stop(FOUNDER);
        self.cluster.replace_disk(FOUNDER);
        self.pause(LEASES).await;
        (1..self.nodes).for_each(|index| self.cluster.boot(index));
        self.pause(LEASES).await;
        Ok(())
    }

    /// A majority is lost, and comes back in some way.
    pub(super) async fn recover(&mut self, pace: Pace) -> anyhow::Result<()> {
        let client = self.terminal.connect().await?;
        let view = describe(&client).await?;
        let survivors = self.some_nodes(self.nodes / 2);
        let left = |partition: &PartitionView| -> Vec<NodeId> {
            partition.replicas.nodes().filter(|one| survivors.contains(&process(*one))).collect()
        };
        if view.partitions.iter().any(|partition| left(partition).is_empty()) {
            return Ok(());
        }
        let is_voter = |index: &u32| self.voters().contains(&node(*index));
        let voter = survivors.iter().copied().find(is_voter);
        let lost: Vec<_> = (0..self.nodes).filter(|index| !survivors.contains(index)).collect();
        lost.iter().for_each(|index| self.cluster.crash(*index, Crash::Power));
        sleep(LEASES * pace.slowness()).await;
        let mut have_returned = false;
        if let Some(entry) = voter.or(self.outside.then_some(survivors[0])) {
            self.recover_in_parts(entry, &survivors, left(&view.partitions[0])).await;
            self.terminal.recover(&Vec::from_iter(lost.iter().map(|index| node(*index).0))).await?;
            self.pause(LEASES).await;
            have_returned = self.below(3) == 0;
            if have_returned {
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
            // Nodes that have returned may be a majority of the metadata voters again, so they keep their disks.
            match self.below(2) == 0 || have_returned && !self.outside {
                true => self.cluster.boot(index),
                false => self.cluster.replace_disk(index),
            }
        }
        Ok(())
    }

    /// Sometimes begins with the command for the metadata, or that for one partition. They are refused if these need no
    /// recovery, and `waltz recover` does the rest in any case.
    async fn recover_in_parts(&mut self, entry: u32, survivors: &[u32], replicas: Vec<NodeId>) {
        let terminal = self.terminal.at(&address(entry));
        let voters = survivors.iter().copied().map(node).collect();
        let log = DEFAULT_LOG.to_owned();
        let partition = crate::disasters::P;
        let first = PartitionRecovery { log, partition, survivors: replicas, detach: true };
        let _ = match self.below(4) {
            0 => {
                let name = "admin cluster recover";
                terminal.run(name, async |it, nodes| recover_cluster(it, nodes, voters).await).await
            }
            1 => {
                let name = "admin partition recover";
                terminal.run(name, async |it, nodes| first.run(it, nodes).await).await
            }
            _ => Ok(()),
        };
    }

    pub(super) async fn restore(&mut self) -> anyhow::Result<()> {
        self.terminal
            .repeat("admin cluster delete", async |it, _| delete_cluster(it).await)
            .await?;
        // A script goes on before all nodes have heard of its last command.
        if self.below(2) == 0 {
            self.pause(LEASES).await;
        }
        self.terminal.recover(&[]).await
    }
}

//! Steps that add, remove and move nodes.

use super::set_of;
use crate::{Day, TIMEOUT};

/// Has partitions get three replicas.
pub(super) const THREE_REPLICAS: &str = "--auto --replicas=3";

impl Day {
    pub(super) async fn grow(&mut self) -> anyhow::Result<()> {
        let was_alone = self.site.machines.len() == 1;
        let joined = [self.join().await?, self.join().await?];
        if !was_alone {
            for node in joined {
                self.site.admin(&format!("storage add {node} --rebalance")).await?;
            }
        } else if self.site.is_old || joined != [2, 3] {
            // Partitions get more replicas by themselves, unless 0.1.0 (01b2313) or an operator chose one.
            for log in self.all_logs() {
                self.assign(&log, THREE_REPLICAS).await?;
            }
        }
        Ok(())
    }

    /// Starts a new node, and waits until the cluster knows it. Its number.
    pub(super) async fn join(&mut self) -> anyhow::Result<u32> {
        let node = self.site.add()?;
        self.site.start(node).await?;
        self.site.admin(&format!("storage add {node}")).await?;
        Ok(node)
    }

    pub(super) async fn shrink(&mut self) -> anyhow::Result<()> {
        let (leaving, staying) = self.split_nodes(2);
        if staying.len() == 1 {
            for log in self.all_logs() {
                self.assign(&log, &set_of(&staying)).await?;
            }
        }
        for together in leaving.chunks(self.any(&[1, 2])) {
            for node in together {
                self.site.admin(&format!("storage drain {node} --parallel=4")).await?;
                self.site.admin(&format!("server drain {node}")).await?;
            }
            for node in together {
                self.site.node(*node).stop(TIMEOUT).await?;
                self.site.scrap(*node).await?;
            }
            for node in together {
                self.site.admin(&format!("storage remove {node}")).await?;
            }
        }
        self.until_whole().await?;
        // Those that are gone count for no majority.
        if staying.len() == 1 { self.blackout().await } else { self.crash().await }
    }

    pub(super) async fn maintain(&mut self) -> anyhow::Result<()> {
        let node = self.any_node();
        let shards = self.any(&[1, 2]);
        self.site.admin(&format!("server drain {node}")).await?;
        self.site.node(node).stop(TIMEOUT).await?;
        self.site.node(node).set("shards", shards);
        self.site.start(node).await?;
        self.site.admin(&format!("server drain {node} --undo")).await
    }

    pub(super) async fn readdress(&mut self) -> anyhow::Result<()> {
        self.stop_all().await?;
        for node in self.site.numbers() {
            self.site.node(node).stop(TIMEOUT).await?;
            self.site.readdress(node)?;
        }
        for node in self.site.numbers() {
            self.site.start(node).await?;
        }
        self.start_services().await?;
        self.application.start(&self.site, false).await
    }

    pub(super) async fn move_replicas(&mut self) -> anyhow::Result<()> {
        let log = self.any(&self.all_logs());
        let (nodes, _) = self.split_nodes(3);
        self.assign(&log, &set_of(&nodes)).await
    }
}

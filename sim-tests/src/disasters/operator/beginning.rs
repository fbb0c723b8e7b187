//! Brings a new cluster into the scenario's initial state, for example by a rolling upgrade.

use anyhow::{Context, ensure};
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::connector::Connector;
use waltz_admin::operate::operator;
use waltz_admin::operate::upgrade::upgrade;
use waltz_core::wire::Version;
use waltz_runtime_sim::Crash;

use super::{Operator, Pace, Past};
use crate::cluster::address;
use crate::disasters::{P, past};

impl Operator {
    /// Waits until the cluster is whole, and as old as it is to be.
    pub(in crate::disasters) async fn begin(&mut self) -> anyhow::Result<()> {
        self.settle().await?;
        if self.past != Past::Aged {
            return Ok(());
        }
        (0..self.nodes).for_each(|index| self.cluster.crash(index, Crash::Process));
        for index in 0..self.nodes {
            let cluster = self.cluster.clone();
            let aging = self.world.start(&address(index), move |host| async move {
                let (journal, recovered, _) = cluster.open(index, &host).expect("it is valid");
                if let Some(replica) = recovered.storage().replica(P) {
                    past::age(journal, replica).await;
                }
            });
            aging.await.expect("nobody ends its process");
        }
        (0..self.nodes).for_each(|index| self.cluster.boot(index));
        self.settle().await
    }

    /// Upgrades one node after the other, and then finishes the upgrade. Replicas move between both releases meanwhile.
    pub(in crate::disasters) async fn upgrade(&mut self, pace: Pace) -> anyhow::Result<()> {
        while let old @ [_, ..] = &self.cluster.held_back()[..] {
            self.move_replicas().await?;
            self.rest(pace).await;
            let early = self.terminal.run("admin cluster upgrade", finish_upgrade).await;
            ensure!(early.is_err(), "the upgrade was finished before that of the nodes {old:?}");
            let index = old[self.below(old.len() as u32) as usize];
            self.cluster.upgrade(index);
            self.settle().await.context("the upgrade of a node")?;
        }
        if self.past == Past::Previous {
            self.terminal.repeat("admin cluster upgrade", finish_upgrade).await?;
            self.protocol = Version::NEWEST;
            self.settle().await.context("the end of the upgrade")?;
        }
        Ok(())
    }
}

async fn finish_upgrade(shell: &mut operator::Operator, _: &Connector) -> anyhow::Result<Exit> {
    upgrade(shell).await.map(|()| Exit::Success)
}

//! Decommissions a node by the documented procedure, and reuses its id for a new node.

use waltz_admin::operate::nodes::{Drain, drain_server, drain_storage, remove_node};

use super::{FOUNDER, Operator, Pace, node};
use crate::terminal::parallel;

impl Operator {
    pub(super) async fn leave(&mut self, pace: Pace) -> anyhow::Result<()> {
        let index = self.below(self.nodes);
        let leaving = node(index);
        let terminal = self.terminal.clone();
        self.note(format_args!("{leaving} leaves"));
        terminal
            .repeat("admin server drain", async |it, _| {
                drain_server(it, leaving, Drain::Checked, false).await
            })
            .await?;
        terminal
            .repeat("admin storage drain", async |it, _| {
                drain_storage(it, leaving, Drain::Checked, parallel(2)).await
            })
            .await?;
        self.cluster.lose_disk(index);
        if index == FOUNDER {
            self.cluster.replace_founder();
        }
        terminal
            .repeat("admin storage remove", async |it, _| remove_node(it, leaving).await)
            .await?;
        // Nobody misses it.
        self.settle().await?;
        self.rest(pace).await;
        self.cluster.replace_disk(index);
        Ok(())
    }
}

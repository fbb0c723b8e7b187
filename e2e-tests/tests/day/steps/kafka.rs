//! The step that reads logs with a Kafka client, as a member of a consumer group.

use std::process::Stdio;

use anyhow::{Context, ensure};
use tokio::process::Command;
use tokio::time::timeout;

use crate::{Day, TIMEOUT, until};

impl Day {
    pub(super) async fn kafka(&mut self) -> anyhow::Result<()> {
        if !waltz_databases::has(&[("kcat", "kcat")]) {
            return Ok(());
        }
        // This log may have been trimmed, archived, restored or recovered.
        let old = self.any(&self.logs());
        let offsets =
            until(async || self.kcat(&format!("-C -t {old} -p 0 -c 20 -f %o,")).await).await?;
        let offsets =
            offsets.split_terminator(',').map(str::parse).collect::<Result<Vec<u64>, _>>()?;
        ensure!(offsets.is_sorted_by(|one, next| one + 1 == *next), "{old} is read as {offsets:?}");

        let log = self.new_name();
        self.make(&log, 1).await?;
        for data in ["counted", "new"] {
            self.site
                .waltz(&format!("append --log={log} --partition=0 --data={data} --timeout=60s"))
                .await?;
        }
        let reset = format!(
            "consumer set --log={log} --partition=0 --name=__waltz.kafka.{log} --applied=0"
        );
        until(async || self.site.waltz(&reset).await).await?;
        until(async || self.site.waltz(&format!("consumer hold --log={log} --group={log}")).await)
            .await?;
        self.blackout().await?;
        self.until_whole().await?;
        let client = self.site.reader(&log).await?;
        // A commit fails if the group's coordinator changes. The next member then gets the record again.
        let mut read = String::new();
        until(async || {
            read += &self.kcat(&format!("-G {log} -X session.timeout.ms=6000 {log}")).await?;
            let hold = client.consumer_marks(&format!("kafka-hold.{log}")).await?;
            ensure!(
                hold.mark(waltz_client::PartitionId(0)).count() == 2,
                "the hold is at {hold:?}"
            );
            Ok(())
        })
        .await?;
        ensure!(
            !read.is_empty() && read.lines().all(|line| line == "new"),
            "the group reads {read:?}"
        );
        self.delete(&log).await
    }

    /// Runs kcat until the end of the log, and returns what it has printed.
    async fn kcat(&self, words: &str) -> anyhow::Result<String> {
        let ports = self.site.machines.values().map(|machine| machine.kafka.number());
        let brokers: Vec<_> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        let mut command = Command::new("kcat");
        command.args(["-e", "-b", &brokers.join(",")]).args(words.split(' '));
        let ended =
            timeout(TIMEOUT, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
        let output = ended.with_context(|| format!("`kcat {words}` does not end"))??;
        ensure!(
            output.status.success(),
            "`kcat {words}` fails: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
    }
}

//! Reads logs, to archive them before a trim and to check them at the end of a run.

use std::collections::BTreeMap;

use anyhow::{Context, Error, bail};
use waltz_archive::{LogName, ObjectWriter};
use waltz_client::operator::LogId;
use waltz_client::{CreationId, FeedOptions, Mark, PartitionId, TransactionId};
use waltz_core::cluster::DEFAULT_LOG;

use super::{NAMED, Operator, number_of};
use crate::disasters::P;
use crate::disasters::register::Read;
use crate::history::Identity;

impl Operator {
    /// Archives all that is left of a log, under the name that the log has now, and trims it.
    pub(super) async fn archive(&mut self) -> anyhow::Result<()> {
        let client = self.terminal.connect().await?;
        let (name, id) = match self.below(2) {
            0 => (DEFAULT_LOG, LogId::DEFAULT),
            _ => (NAMED, number_of(&client, NAMED).await?.context("the log has no name")?),
        };
        let partition = PartitionId::of(id, P.0);
        let survey = self.survey().await?;
        let start = survey.served().get(&partition).filter(|it| it.open).map(|it| it.start);
        let Some(start) = start else { return Ok(()) };
        let mut feed = client.log(name).feed_with(P, start, FeedOptions::new().until_now());
        let mut object = None;
        while let Some(transaction) = feed.next().await {
            let transaction = transaction?;
            let log = LogName { partition: P, creation: feed.log().expect("it has answered") };
            let (_, writer) =
                object.get_or_insert_with(|| (log, ObjectWriter::new(log, start.next())));
            writer.push(&transaction.view());
        }
        let Some((log, writer)) = object else { return Ok(()) };
        let start = Mark::before(writer.next());
        self.cluster
            .archive()
            .expect("the plan has one")
            .finish(log, writer)
            .await
            .map_err(Error::msg)?;
        self.trim(name, start).await;
        Ok(())
    }

    /// All partitions from their first record on. `decided_in` are the logs that are to be compared with them,
    /// each with the last id that is of interest.
    pub(in crate::disasters) async fn read_all(
        &mut self,
        decided_in: &BTreeMap<CreationId, TransactionId>,
        identities: &BTreeMap<CreationId, Identity>,
    ) -> anyhow::Result<BTreeMap<PartitionId, Read>> {
        let client = self.terminal.connect().await?;
        let logs = client.logs().await?;
        let logs = logs.into_iter().map(|(id, log)| (id, log.name));
        let mut all = BTreeMap::new();
        for (id, name) in [(LogId::DEFAULT, DEFAULT_LOG.to_owned())].into_iter().chain(logs) {
            let origin = self.past.origin(&name);
            let partition = PartitionId::of(id, 0);
            let log = client.log(name);
            let mut read = Read::default();
            let mut feed = log.feed_with(P, origin, FeedOptions::new().until_now());
            while let Some(transaction) = feed.next().await {
                let transaction = transaction?;
                let data = transaction.bytes().await?;
                let record = String::from_utf8_lossy(&data)
                    .parse()
                    .map_err(|error: String| Error::msg(error))?;
                read.records.insert(transaction.id(), record);
            }
            read.log = feed.log();
            let is_former = |log: &CreationId| {
                Some(*log) != read.log
                    && identities.get(log).is_some_and(|identity| identity.partition == partition)
            };
            for (former, last) in decided_in.iter().filter(|(log, _)| is_former(log)) {
                let options = FeedOptions::new().until_now().log(*former);
                let mut feed = log.feed_with(P, Mark::at(*last), options);
                let shared = loop {
                    match feed.next().await {
                        Some(Ok(_)) => {}
                        Some(Err(error)) => match feed.fork() {
                            Some(fork) => break fork.shared,
                            None => bail!("{partition} as log {former}: {error}"),
                        },
                        None => break Mark::at(*last),
                    }
                };
                read.shared.insert(*former, shared);
            }
            all.insert(partition, read);
        }
        Ok(all)
    }
}

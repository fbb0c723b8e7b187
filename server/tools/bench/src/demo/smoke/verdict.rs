//! The smoke test's final checks: all replicas and clients have the same log, with every acknowledged transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use serde::Serialize;
use waltz_admin::command::output::{Check, Output, Table};
use waltz_client::{
    Client, ClientConfig, Mark, NoDatabase, PartitionId, Partitions, Transaction, TransactionId,
};

use crate::checked::{Findings, Ledger, Prefix, Progress, Told, read_all};
use crate::parts::{Bounces, Parts};
use crate::trial::{CLIENT_TIMEOUT, Digest, STOP_TIMEOUT, compare_logs, wait_until_whole};

/// The report.
#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    sound: bool,
    seed: u64,
    transactions: u64,
    told: u64,
    retries: u64,
    failed: u64,
    seconds: f64,
    transactions_per_second: f64,
    bounces: BTreeMap<String, u64>,
    partitions: Vec<Line>,
    checks: Vec<Check>,
}

#[derive(Debug, Serialize)]
struct Line {
    partition: u32,
    transactions: u64,
    checksum: String,
}

/// Logs as a reader of our own has read them.
type Logs = BTreeMap<PartitionId, Prefix>;

impl Verdict {
    /// Lets everybody come to an end, reads the logs once more, stops the nodes, reads their disks
    /// and compares.
    ///
    /// # Errors
    /// When something does not come to an end or can't be read.
    pub(super) async fn reach(
        mut parts: Parts,
        wanted: u64,
        bounces: &Bounces,
        elapsed: Duration,
        seed: u64,
    ) -> anyhow::Result<Self> {
        parts.finish().await?;
        let clients = parts.progress();
        let config = ClientConfig::new(parts.cluster.addresses())
            .connect_timeout(CLIENT_TIMEOUT)
            .mount_timeout(CLIENT_TIMEOUT)
            .request_timeout(CLIENT_TIMEOUT)
            .partitions(Partitions::none());
        let sets = wait_until_whole(&config).await?;
        let ledger = Ledger::new(0);
        let logs = read_logs(&config, sets.keys().copied(), &ledger).await?;
        parts.cluster.stop(STOP_TIMEOUT).await?;
        let marks = logs.iter().map(|(partition, log)| (*partition, mark(log))).collect();
        let (digests, unlike) = compare_logs(&parts.cluster, &sets, &marks);
        let mut told = 0;
        let endings = read_all(&parts.directory).context("could not read the clients' outcomes")?;
        for (name, end) in endings {
            told += u64::from(matches!(end, Told::Committed(_)));
            ledger.told(name, end);
        }
        let Findings { mut unsound, untrue, foreign, .. } = ledger.close();
        if foreign > 0 {
            unsound.push(format!("{foreign} transactions in the log were never submitted"));
        }
        let transactions = logs.values().map(|log| log.transactions).sum();
        let few = format!("{transactions} transactions of {wanted}");
        let check = |name, violations| Check { name, violations };
        let checks = vec![
            check("ids are dense and no submission is in the log twice", unsound),
            check("what clients were told to be committed is in the log", untrue),
            check("the logs of all replicas are identical", unlike),
            check(
                "checksums of all replicas and all clients are equal",
                checksums(&logs, &digests, &clients),
            ),
            check("enough was committed", Vec::from_iter((transactions < wanted).then_some(few))),
        ];
        let counts = bounces.counts().iter().enumerate();
        Ok(Self {
            sound: checks.iter().all(|check| check.violations.is_empty()),
            seed,
            transactions,
            told,
            retries: clients.iter().map(|client| client.retries).sum(),
            failed: clients.iter().map(|client| client.failed).sum(),
            seconds: elapsed.as_secs_f64(),
            transactions_per_second: transactions as f64 / elapsed.as_secs_f64(),
            bounces: counts.map(|(part, count)| (parts.label(part).to_owned(), *count)).collect(),
            partitions: logs.iter().map(line).collect(),
            checks,
        })
    }

    /// Whether everything holds.
    pub(super) fn has_passed(&self) -> bool {
        self.sound
    }

    /// Shows it.
    ///
    /// # Errors
    /// When it can't be printed.
    pub(super) fn print(&self, json: bool) -> anyhow::Result<()> {
        let mut output = Output::aside();
        match json {
            true => output.json(self)?,
            false => self.print_tables(&mut output)?,
        }
        Ok(output.flush()?)
    }

    fn print_tables(&self, output: &mut Output) -> std::io::Result<()> {
        let Self { transactions, told, retries, failed, seed, .. } = self;
        output.line(format_args!(
            "{transactions} transactions in {:.1} s, {:.0}/s (seed {seed}); acknowledged \
             {told}, retried {retries}, failed {failed}",
            self.seconds, self.transactions_per_second
        ))?;
        output.line("")?;
        let mut bounced = Table::new("part, bounced");
        for (part, count) in &self.bounces {
            bounced.row([part.clone(), count.to_string()]);
        }
        output.line(bounced)?;
        output.line("")?;
        let mut logs = Table::new("partition, transactions, checksum everywhere");
        for Line { partition, transactions, checksum } in &self.partitions {
            logs.row([partition.to_string(), transactions.to_string(), checksum.clone()]);
        }
        output.line(logs)?;
        output.line("")?;
        self.checks.iter().try_for_each(|check| check.print(output))
    }
}

fn line((partition, log): (&PartitionId, &Prefix)) -> Line {
    Line {
        partition: partition.0,
        transactions: log.transactions,
        checksum: log.contents.to_string(),
    }
}

fn mark(log: &Prefix) -> Mark {
    Mark::before(TransactionId(log.transactions))
}

/// Reads everything that is committed, with a reader that has no state.
async fn read_logs(
    config: &ClientConfig,
    partitions: impl Iterator<Item = PartitionId>,
    ledger: &Ledger,
) -> anyhow::Result<Logs> {
    let client = Client::connect(config.clone(), NoDatabase::newest()).await?;
    let mut logs = Logs::new();
    for partition in partitions {
        let log = logs.entry(partition).or_default();
        let add = async |transaction: &Transaction| {
            let data = transaction.bytes().await?;
            log.contents.add(transaction.id(), transaction.header(), &data);
            log.transactions += 1;
            Ok(())
        };
        ledger.read(&client, partition, add).await?;
    }
    client.close().await;
    Ok(logs)
}

fn checksums(
    logs: &Logs,
    digests: &BTreeMap<PartitionId, Digest>,
    clients: &[Progress],
) -> Vec<String> {
    let mut violations = Vec::new();
    for (partition, log) in logs {
        let mut compare = |who: String, found: Option<Prefix>| {
            if found.unwrap_or_default() != *log {
                violations.push(format!("{partition} is {found:?} at {who}, not {log:?}"));
            }
        };
        let on_disk = digests.get(partition);
        compare("the replicas".to_owned(), on_disk.map(Digest::as_read));
        for (index, client) in clients.iter().enumerate() {
            compare(format!("client {}", index + 1), client.read.get(&partition.0).copied());
        }
    }
    violations
}

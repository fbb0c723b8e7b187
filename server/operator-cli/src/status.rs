//! `waltz status`: prints the cluster's nodes, partitions, replicas, consumers and stalled services.

use std::collections::BTreeSet;

use clap::Args;
use waltz_admin::command::Running;
use waltz_admin::command::connect::{ServerArgs, connect};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Output, Table};
use waltz_admin::health::HealthLines;
pub use waltz_admin::status::nodes_of;
use waltz_admin::status::{
    ClusterStatus, ConsumerLine, MemberLine, PartitionLine, StatusReport, obstacles,
};
use waltz_client::tools::survey::Survey;
use waltz_client::{NoDatabase, PartitionId};
use waltz_core::id::SetVersion;
use waltz_core::text::escape::Quoted;
use waltz_core::text::lists::{LogNames, listed};

/// What nobody has said.
const UNKNOWN: &str = "unknown";

#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    server: ServerArgs,
}

pub fn run(args: StatusArgs) -> Running {
    Box::pin(execute(args))
}

async fn execute(args: StatusArgs) -> anyhow::Result<Exit> {
    let client = connect(args.server.looking(), NoDatabase::newest()).await?;
    let survey = Survey::take(&client).await?;
    let mut report = StatusReport::gather(&client, &survey).await?;
    report.status.cluster = client.cluster_key().map(|key| key.to_string());
    // The rest of the status is shown even if no node can answer this, such as during an outage.
    if let Some(archive) = client.lineages(Some(PartitionId(0))).await.unwrap_or_default().source {
        tracing::warn!("the cluster is a copy of archive {archive}, and takes no appends yet");
    }
    client.close().await;
    warn_of_silence(&report.status, &survey.names);
    obstacles(&survey).iter().for_each(|obstacle| tracing::warn!("{obstacle}"));
    let mut output = Output::new();
    if args.server.json {
        output.json(&report)?;
    } else {
        print_tables(&report.status, &mut output)?;
        print_health(&report.health, &mut output)?;
    }
    output.flush()?;
    Ok(Exit::Success)
}

/// Says of which partitions too little is known.
fn warn_of_silence(status: &ClusterStatus, names: &LogNames) {
    let silent = status.partitions.iter().filter(|line| !line.answered);
    let silent: BTreeSet<_> = silent.map(|line| PartitionId(line.partition)).collect();
    if !silent.is_empty() {
        tracing::warn!(
            "no server answers for partitions {}: their state is unknown",
            names.ranges(&silent)
        );
    }
}

fn print_tables(status: &ClusterStatus, output: &mut Output) -> std::io::Result<()> {
    if let Some(cluster) = &status.cluster {
        output.line(format_args!("hash of the cluster name: {cluster}"))?;
        output.line("")?;
    }
    let mut nodes = Table::new("node, address, live, coordinator, protocol, release, metadata");
    for node in &status.nodes {
        let coordinator = match node.coordinator {
            Some(true) => "reached",
            Some(false) => "away",
            None => "unknown",
        };
        let live = if node.live { "yes" } else { "no" };
        let protocol =
            node.protocol.map_or_else(|| UNKNOWN.to_owned(), |version| version.to_string());
        nodes.row([
            node.node.to_string(),
            node.address.clone(),
            live.into(),
            coordinator.into(),
            protocol,
            node.release.as_deref().unwrap_or(UNKNOWN).into(),
            node.record.unwrap_or(UNKNOWN).into(),
        ]);
    }
    output.line(nodes)?;
    output.paragraph(partition_table(&status.partitions))?;
    output.paragraph(replica_table(&status.partitions))?;
    let consumers = consumer_table(&status.partitions);
    match consumers.is_empty() {
        true => Ok(()),
        false => output.paragraph(consumers),
    }
}

/// Prints nothing for a healthy cluster.
fn print_health(health: &HealthLines, output: &mut Output) -> std::io::Result<()> {
    let mut lags = Table::new("partition, replica, seconds behind");
    for line in &health.lagging_replicas {
        lags.row([line.name.clone(), line.node.to_string(), format!("{:.1}", line.lag_seconds)]);
    }
    let mut nodes = Table::new("node, reason, description");
    for line in &health.sick_nodes {
        nodes.row([line.node.to_string(), line.reason.to_owned(), line.description.clone()]);
    }
    let mut tables = [lags, nodes].into_iter().filter(|table| !table.is_empty());
    tables.try_for_each(|table| output.paragraph(table))?;
    for stall in &health.stalled_services {
        let instances = listed(stall.instances.iter().map(|name| Quoted(name)));
        output.paragraph(&stall.description)?;
        output.line(format_args!("  for {} s, in {instances}", stall.seconds))?;
        output.line(format_args!("  error: {}", stall.error_text()))?;
        if let Some(remedy) = &stall.remedy {
            output.line(format_args!("  remedy: {remedy}"))?;
        }
    }
    Ok(())
}

/// The partitions, a row each.
pub fn partition_table(lines: &[PartitionLine]) -> Table {
    let mut table =
        Table::new("partition, owner, session, open, start, hwm, set, replicas, target");
    for line in lines {
        let told = |text: String| if line.answered { text } else { UNKNOWN.to_owned() };
        table.row([
            line.name.clone(),
            line.owner.map_or("none".into(), |owner| owner.to_string()),
            told(line.session.clone().unwrap_or_else(|| "none".into())),
            if line.open { "yes".into() } else { "no".into() },
            told(or_none(line.start)),
            told(or_none(line.hwm)),
            SetVersion(line.version).to_string(),
            nodes_of(&line.members),
            told(line.target.as_deref().map_or("none".into(), nodes_of)),
        ]);
    }
    table
}

/// The partitions' registered consumers, a row each.
pub fn consumer_table(lines: &[PartitionLine]) -> Table {
    let mut table = Table::new("partition, consumer, applied, lag, seconds");
    for partition in lines {
        for ConsumerLine { name, applied, lag, lag_seconds } in &partition.consumers {
            table.row([
                partition.name.clone(),
                name.clone(),
                or_none(*applied),
                lag.to_string(),
                lag_seconds.map_or("unknown".to_owned(), |seconds| format!("{seconds:.1}")),
            ]);
        }
    }
    table
}

/// The partitions' replicas, a row each.
pub fn replica_table(lines: &[PartitionLine]) -> Table {
    let mut table = Table::new("partition, replica, disk, state, last, lag, damaged");
    for line in lines {
        let unknown = line.members.iter().filter(|_| !line.answered);
        for MemberLine { node, disk } in unknown {
            let unknown = || UNKNOWN.to_owned();
            let partition = line.name.clone();
            let node = node.to_string();
            table.row([partition, node, disk.clone(), unknown(), unknown(), unknown(), unknown()]);
        }
        for replica in &line.replicas {
            table.row([
                line.name.clone(),
                replica.node.to_string(),
                replica.disk.clone().unwrap_or_else(|| "unknown".into()),
                replica.state.clone(),
                or_none(replica.last),
                replica.lag.to_string(),
                replica.damaged.to_string(),
            ]);
        }
    }
    table
}

/// A number for people.
pub fn or_none(number: Option<u64>) -> String {
    number.map_or("none".to_owned(), |number| number.to_string())
}

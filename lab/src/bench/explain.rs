//! `waltz bench append --explain`: where the time of an append goes.
//!
//! One append is under way at a time. The nodes' flight recorders keep what each of them took in, and when;
//! replayed, they tell what came of it. Each figure is a time within one node, so no two clocks are compared.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::Signal;
use serde::Serialize;
use waltz_chronicle::read_recording;
use waltz_client::{PartitionId, TransactionId};
use waltz_core::io::{Effect, Input, Ticket};
use waltz_core::journal::EntryHead;
use waltz_core::recorder::{Played, Replay};
use waltz_core::time::Time;
use waltz_core::wire::{ClientRequest, Frame, Message, ReplicaAnswer, ReplicaRequest, ServerReply};
use waltz_node::exit::Exit;
use waltz_node::output::Output;

use super::BenchArgs;
use super::append::WARM_UP;
use super::load::{self, Load};
use super::target::Target;
use crate::cluster::LocalCluster;
use crate::measure::disk::SyncSpeed;
use crate::measure::latency::{Latencies, Percentiles};

/// How long a node may take to write its recording.
const PATIENCE: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The one that is appended to.
const PARTITION: PartitionId = PartitionId(0);

/// The parts of an append's time.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
struct Hops {
    /// From taking the append in to telling the client that it is committed, at its server.
    server: Percentiles,
    /// Until the server's own disk has it.
    server_disk: Percentiles,
    /// Until the first other replica has answered.
    first_answer: Percentiles,
    /// From taking it in to having it on the disk, at the other replicas.
    replica_disk: Percentiles,
}

#[derive(Debug)]
struct Times {
    server: Latencies,
    server_disk: Latencies,
    first_answer: Latencies,
    replica_disk: Latencies,
}

#[derive(Debug, Serialize)]
struct Report {
    bench: &'static str,
    payload_bytes: usize,
    seconds: f64,
    committed: u64,
    /// As the client sees it.
    latency: Percentiles,
    #[serde(flatten)]
    hops: Hops,
    disk: SyncSpeed,
}

/// Measures appends one by one, and shows where their time goes.
///
/// # Errors
/// When the cluster can't be started, appends fail, or a node writes no recording.
pub(super) async fn run(args: BenchArgs) -> anyhow::Result<Exit> {
    let recorder = |directory: &Path| {
        vec![format!("--flight-recorder={}", recordings_in(directory).display())]
    };
    let target = Target::start_with(&args, recorder).await?;
    let disk = target.sync_speed()?;
    let load = Load {
        payloads: load::Payloads::same(args.payload),
        in_flight: 1,
        connections: 1,
        partitions: 1,
        locks: 0,
        submit: false,
        rate: None,
    };
    let clients = load.connect(&target.config()).await?;
    let tally = load.drive(&clients, load::timed(WARM_UP, args.duration)).await;
    let (cluster, directory) =
        target.own().context("only a cluster that was started here tells")?;
    let hops = explain(cluster, directory).await?;
    for client in clients {
        client.close().await;
    }
    target.stop().await?;
    let report = Report {
        bench: "append",
        payload_bytes: args.payload,
        seconds: args.duration.as_secs_f64(),
        committed: tally.committed,
        latency: tally.latencies.percentiles(),
        hops,
        disk,
    };
    let mut output = Output::new();
    match args.json {
        true => output.json(&report)?,
        false => report.print(&mut output)?,
    }
    output.flush()?;
    Ok(Exit::Success)
}

fn recordings_in(directory: &Path) -> PathBuf {
    directory.join("recordings")
}

/// Has the nodes write their recordings, and finds the appends in them.
///
/// # Errors
/// When a node writes none, or it can't be read.
async fn explain(cluster: &LocalCluster, directory: &Path) -> anyhow::Result<Hops> {
    for index in 0..cluster.len() {
        cluster.signal(index, Signal::USR1)?;
    }
    let directory = recordings_in(directory);
    let written = tokio::time::timeout(PATIENCE, async {
        loop {
            let files = files(&directory)?;
            if files.len() == cluster.len() {
                return anyhow::Ok(files);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    });
    let files = written.await.context("the nodes did not write their recordings in time")??;
    let new = Latencies::new;
    let mut times =
        Times { server: new(), server_disk: new(), first_answer: new(), replica_disk: new() };
    for file in files {
        let bytes =
            std::fs::read(&file).with_context(|| format!("could not read {}", file.display()))?;
        times.add(read_recording(&bytes)?.replay());
    }
    if times.server.count() == 0 {
        bail!("the recordings have no append that was committed");
    }
    Ok(Hops {
        server: times.server.percentiles(),
        server_disk: times.server_disk.percentiles(),
        first_answer: times.first_answer.percentiles(),
        replica_disk: times.replica_disk.percentiles(),
    })
}

fn files(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "recording") {
            files.push(path);
        }
    }
    Ok(files)
}

/// The append that a node was asked for last.
#[derive(Debug, Clone, Copy)]
struct UnderWay {
    began: Time,
    /// Whether a client asked for it, or its server.
    is_own: bool,
    /// Its id, and the ticket under which the journal has it.
    kept: Option<(TransactionId, Ticket)>,
    is_durable: bool,
    is_answered: bool,
}

impl UnderWay {
    fn new(began: Time, is_own: bool) -> Self {
        Self { began, is_own, kept: None, is_durable: false, is_answered: false }
    }
}

impl Times {
    /// Adds what one node has recorded.
    fn add(&mut self, replay: Replay) {
        let mut under_way = None;
        for played in replay {
            let Played::Input(step) = played else { continue };
            self.take_input(step.now, &step.input, &mut under_way);
            for effect in &step.effects {
                self.take_effect(step.now, effect, &mut under_way);
            }
        }
    }

    fn take_input(&mut self, now: Time, input: &Input, under_way: &mut Option<UnderWay>) {
        match input {
            Input::Received { frame, .. } => match Message::decode(&frame.head) {
                Ok(Message::Client(ClientRequest::Append { .. })) => {
                    *under_way = Some(UnderWay::new(now, true));
                }
                Ok(Message::ToReplica(asked)) if asked.partition == PARTITION => {
                    if let ReplicaRequest::Append { .. } = asked.request {
                        *under_way = Some(UnderWay::new(now, false));
                    }
                }
                Ok(Message::FromReplica(answer)) if answer.partition == PARTITION => {
                    if let (Some(one), ReplicaAnswer::Acked { last }) = (under_way, answer.answer)
                        && one.kept.is_some_and(|(id, _)| last.includes(id))
                        && !std::mem::replace(&mut one.is_answered, true)
                    {
                        self.first_answer.record(now.since(one.began));
                    }
                }
                _ => {}
            },
            Input::Durable { up_to, .. } => {
                if let Some(one) = under_way
                    && one.kept.is_some_and(|(_, ticket)| ticket <= *up_to)
                    && !std::mem::replace(&mut one.is_durable, true)
                {
                    let disk = match one.is_own {
                        true => &mut self.server_disk,
                        false => &mut self.replica_disk,
                    };
                    disk.record(now.since(one.began));
                }
            }
            _ => {}
        }
    }

    fn take_effect(&mut self, now: Time, effect: &Effect, under_way: &mut Option<UnderWay>) {
        match effect {
            Effect::Append { entry, ticket } => {
                if let (Some(one), EntryHead::Records { partition, first, .. }) =
                    (under_way, &entry.head)
                    && *partition == PARTITION
                {
                    one.kept.get_or_insert((*first, *ticket));
                }
            }
            Effect::Send { frame, .. } => {
                let is_feed = |frame: &Frame| {
                    matches!(
                        Message::decode(&frame.head),
                        Ok(Message::Server(ServerReply::Feed { .. }))
                    )
                };
                if let Some(one) = under_way.take_if(|one| one.is_own && is_feed(frame)) {
                    self.server.record(now.since(one.began));
                }
            }
            _ => {}
        }
    }
}

impl Report {
    fn print(&self, output: &mut Output) -> std::io::Result<()> {
        let Hops { server, server_disk, first_answer, replica_disk } = &self.hops;
        let append = &self.latency;
        let elsewhere = |of: fn(&Percentiles) -> f64| (of(append) - of(server)).max(0.0);
        let (p50, p99) = (elsewhere(|all| all.p50_ms), elsewhere(|all| all.p99_ms));
        let rows = [
            ("append", append.p50_ms, append.p99_ms, "as its client sees it"),
            ("  server", server.p50_ms, server.p99_ms, "from taking it in to its commit"),
            ("    its disk", server_disk.p50_ms, server_disk.p99_ms, "until it is synced there"),
            (
                "    replica",
                first_answer.p50_ms,
                first_answer.p99_ms,
                "until the first one answers",
            ),
            (
                "      its disk",
                replica_disk.p50_ms,
                replica_disk.p99_ms,
                "until it is synced there",
            ),
            ("  elsewhere", p50, p99, "client, network and wake-ups"),
        ];
        output.line(format_args!("{:<18} {:>8} {:>8}", "where (ms)", "p50", "p99"))?;
        for (name, p50, p99, what) in rows {
            output.line(format_args!("{name:<18} {p50:>8.3} {p99:>8.3}  {what}"))?;
        }
        let synced = self.disk.zero_filled_p50_ms;
        output.line(format_args!(
            "{:<18} {synced:>8.3} {:>8}  4 KiB, written and synced",
            "disk alone", ""
        ))
    }
}

//! `waltz bench append --bare`: the same closed loop against a TCP server that only syncs and answers.
//!
//! The server writes whatever has arrived to one preallocated file, syncs it, and answers each record with a byte. It has
//! no replicas, checksums or protocol, so it shows what the machine's processors and disk allow at most.

use std::collections::VecDeque;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt;
use std::sync::mpsc;
use std::time::Instant;

use anyhow::{Context, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;

use super::BenchArgs;
use super::append::WARM_UP;
use super::load::{Phase, timed};
use crate::measure::latency::Latencies;
use crate::working_directory;

const FILE_BYTES: usize = 64 << 20;
const READ_BYTES: usize = 4 << 20;

/// Bytes to sync, and who gets the buffer back. Each connection has at most one.
type Write = (Vec<u8>, oneshot::Sender<Vec<u8>>);

pub(super) async fn run(args: &BenchArgs) -> anyhow::Result<Exit> {
    let directory = working_directory(args.data.as_ref())
        .context("could not create a directory; choose with --data")?;
    let file = File::create(directory.path().join("bare"))?;
    file.write_all_at(&vec![0; FILE_BYTES], 0)?;
    file.sync_all()?;
    let payload = args.payload.max(1);
    let slots = (args.in_flight / args.connections).max(1) as usize;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let mut clients = Vec::new();
    let mut accepted = Vec::new();
    for _ in 0..args.connections.min(args.in_flight) {
        clients.push(TcpStream::connect(listener.local_addr()?).await?);
        accepted.push(listener.accept().await?.0.into_std()?);
    }
    // Both threads end when the clients have closed their connections.
    let (writes, to_sync) = mpsc::channel();
    std::thread::spawn(move || sync(&file, &to_sync));
    let server = Builder::new_current_thread().enable_io().build()?;
    let serving =
        accepted.into_iter().map(move |stream| serve(stream, (payload, slots), writes.clone()));
    std::thread::spawn(move || {
        server.block_on(async { JoinSet::from_iter(serving).join_all().await })
    });

    let phase = timed(WARM_UP, args.duration);
    let mut latencies = Latencies::new();
    for took in
        JoinSet::from_iter(clients.into_iter().map(|stream| drive(stream, (payload, slots), phase)))
            .join_all()
            .await
    {
        latencies.add(&took?);
    }
    let per_second = latencies.count() as f64 / args.duration.as_secs_f64();
    let latency = latencies.percentiles();
    let mut output = Output::new();
    match args.json {
        true => {
            output.json(&Report { bench: "bare", committed_per_second: per_second, latency })?
        }
        false => output.line(format_args!("bare     {per_second:.0} synced/s, {latency}"))?,
    }
    output.flush()?;
    Ok(Exit::Success)
}

#[derive(Debug, serde::Serialize)]
struct Report {
    bench: &'static str,
    committed_per_second: f64,
    latency: crate::measure::latency::Percentiles,
}

fn sync(file: &File, writes: &mpsc::Receiver<Write>) -> std::io::Result<()> {
    let mut offset = 0;
    let mut bytes = Vec::new();
    while let Ok(first) = writes.recv() {
        let batch: Vec<_> = [first].into_iter().chain(writes.try_iter()).collect();
        bytes.clear();
        batch.iter().for_each(|(data, _)| bytes.extend_from_slice(data));
        file.write_all_at(&bytes, offset as u64)?;
        file.sync_data()?;
        offset = (offset + bytes.len()) % FILE_BYTES;
        batch.into_iter().for_each(|(buffer, synced)| drop(synced.send(buffer)));
    }
    Ok(())
}

async fn serve(
    stream: std::net::TcpStream,
    (payload, slots): (usize, usize),
    writes: mpsc::Sender<Write>,
) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = TcpStream::from_std(stream)?;
    let mut unanswered = 0;
    let mut buffer = Vec::with_capacity(READ_BYTES.min(2 * payload * slots));
    while stream.read_buf(&mut buffer).await? > 0 {
        let (synced, back) = oneshot::channel();
        writes.send((buffer, synced))?;
        buffer = back.await?;
        unanswered += buffer.len();
        stream.write_all(&buffer[..unanswered / payload]).await?;
        unanswered %= payload;
        buffer.clear();
    }
    Ok(())
}

async fn drive(
    mut stream: TcpStream,
    (payload, slots): (usize, usize),
    phase: Phase,
) -> anyhow::Result<Latencies> {
    stream.set_nodelay(true)?;
    let data = vec![7; payload * slots];
    let mut answers = vec![0; 2 * slots];
    let mut sent = VecDeque::new();
    let mut latencies = Latencies::new();
    let mut now = Instant::now();
    while now < phase.to {
        stream.write_all(&data[sent.len() * payload..]).await?;
        sent.resize(slots, now);
        let answered = stream.read(&mut answers).await?;
        ensure!(answered > 0, "the bare server could not write its file");
        now = Instant::now();
        let is_counted = (phase.from..phase.to).contains(&now);
        sent.drain(..answered)
            .filter(|_| is_counted)
            .for_each(|began| latencies.record(now - began));
    }
    Ok(latencies)
}

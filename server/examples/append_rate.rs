//! Measures a node's append throughput with minimal client overhead: it sends pre-encoded messages over one raw socket
//! per partition, and only counts the responses.
//!
//! ```text
//! waltz serve --partitions 16 --shards 2
//! cargo run --release -p waltz-server --example append_rate -- 127.0.0.1:7400
//! ```
//!
//! Optional arguments set the records per partition, their size in bytes, and the write locks per record.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::{Bytes, BytesMut};
use waltz_admin::command::output::Output;
use waltz_core::id::{
    ClientId, Epoch, Generation, Mark, MountId, NodeId, PartitionId, ReqId, SessionId,
    TransactionId,
};
use waltz_core::io::Address;
use waltz_core::limits::Limits;
use waltz_core::locks::{LockId, LockKind, LockWindow};
use waltz_core::record::{Encoding, Labels, NewRecord, RunWriter};
use waltz_core::wire::{
    ClientRequest, ClusterView, FeedMode, Hello, Message, ServerReply, Version, Who, preface,
    split_frame,
};

/// The most records of a message.
const IN_MESSAGE: usize = 1024;
/// The most records of a partition that are undecided, if a node remembers all of their locks, and about the most
/// bytes of data in them.
const IN_FLIGHT: usize = 8192;
const IN_FLIGHT_BYTES: usize = 4 << 20;

fn main() -> anyhow::Result<()> {
    let mut words = std::env::args().skip(1);
    let address = Address(words.next().unwrap_or_else(|| "127.0.0.1:7400".to_owned()));
    let records = words.next().map_or(Ok(500_000), |word| word.parse())?;
    let data = vec![b'x'; words.next().map_or(Ok(100), |word| word.parse())?];
    let locks = words.next().map_or(Ok(0), |word| word.parse())?;
    let remembered = LockWindow::default().locks / usize::try_from(locks)?.max(1);
    let in_flight = remembered.saturating_sub(3 * IN_MESSAGE).min(IN_FLIGHT);
    ensure!(
        in_flight > 0,
        "nodes remember the locks of {remembered} such records, which are too few"
    );
    let in_flight = in_flight.min(IN_FLIGHT_BYTES / data.len().max(1)).max(1);
    let view = describe(&address)?;
    let nodes: BTreeMap<_, _> = view.nodes.iter().map(|node| (node.node, &node.address)).collect();
    let places = view.partitions.iter().map(|one| {
        let server = one.owner.and_then(|owner| nodes.get(&owner));
        server.map(|server| (*server, one.partition, one.generation))
    });
    let places: Vec<_> = places.collect::<Option<_>>().context("a partition has no server")?;
    let ready = Barrier::new(places.len() + 1);
    let count = places.len();
    let seconds = thread::scope(|scope| {
        let append = |(server, partition, generation)| {
            let ready = &ready;
            let data = &data;
            scope.spawn(move || {
                let place = (server, partition, generation);
                let prepared = Load::prepare(place, records, data, locks, in_flight);
                // Nodes close connections that are silent for long, so nobody waits while mounted.
                ready.wait();
                let mounted = prepared.and_then(Load::mount);
                ready.wait();
                mounted?.replay(in_flight)
            })
        };
        let loads: Vec<_> = places.into_iter().map(append).collect();
        ready.wait();
        ready.wait();
        let began = Instant::now();
        for load in loads {
            load.join().expect("no load panics")?;
        }
        anyhow::Ok(began.elapsed().as_secs_f64())
    })?;
    let rate = (count * records) as f64 / seconds;
    let mut output = Output::new();
    output.line(format_args!("{rate:.0} appends/s of {} B to {count} partitions", data.len()))?;
    Ok(output.flush()?)
}

/// A connection to a node.
struct Peer {
    stream: TcpStream,
    received: BytesMut,
}

impl Peer {
    fn connect(address: &Address, client: ClientId) -> anyhow::Result<Self> {
        let (process, shard) = address.process_and_shard();
        let mut stream = TcpStream::connect(process)?;
        stream.set_nodelay(true)?;
        if shard > 0 {
            stream.write_all(&preface(shard))?;
        }
        let mut peer = Self { stream, received: BytesMut::new() };
        let oldest = Version::NEWEST;
        let newest = Version::NEWEST;
        let who = Who::Client(client);
        peer.send(&Message::Hello(Hello { oldest, newest, cluster: None, who }))?;
        match peer.receive()? {
            Message::Welcome(_) => Ok(peer),
            other => bail!("{address} does not let us in: {other:?}"),
        }
    }

    fn send(&mut self, message: &Message) -> anyhow::Result<()> {
        let mut bytes = BytesMut::new();
        message.frame().encode(&mut bytes);
        Ok(self.stream.write_all(&bytes)?)
    }

    fn receive(&mut self) -> anyhow::Result<Message> {
        loop {
            if let Some(frame) = split_frame(&mut self.received, &Limits::WIDEST)? {
                match Message::decode(&frame.head)? {
                    Message::Ping => self.send(&Message::Pong)?,
                    message => return Ok(message),
                }
                continue;
            }
            let mut buffer = [0; 64 << 10];
            let count = self.stream.read(&mut buffer)?;
            ensure!(count > 0, "the node has closed the connection");
            self.received.extend_from_slice(&buffer[..count]);
        }
    }

    fn answer(&mut self) -> anyhow::Result<ServerReply> {
        match self.receive()? {
            Message::Server(reply) => Ok(reply),
            other => bail!("{other:?} is no answer"),
        }
    }
}

/// The cluster, once all partitions have a server.
fn describe(address: &Address) -> anyhow::Result<ClusterView> {
    let mut peer = Peer::connect(address, ClientId(0))?;
    peer.stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    peer.send(&Message::Client(ClientRequest::Describe))?;
    loop {
        if let ServerReply::Cluster(view) = peer.answer()?
            && !view.partitions.is_empty()
            && view.partitions.iter().all(|partition| partition.owner.is_some())
        {
            return Ok(view);
        }
    }
}

/// All that is sent to one partition.
struct Load {
    server: Address,
    partition: PartitionId,
    generation: Generation,
    client: ClientId,
    after: Mark,
    /// Records, end to end, and how many.
    payloads: Vec<(Bytes, u32)>,
}

impl Load {
    fn prepare(
        (server, partition, generation): (&Address, PartitionId, Generation),
        records: usize,
        data: &[u8],
        locks: u64,
        in_flight: usize,
    ) -> anyhow::Result<Self> {
        // The time tells one run from the next.
        let since = std::time::UNIX_EPOCH.elapsed()?.as_nanos() as u64;
        let client = ClientId(since ^ u64::from(partition.0) << 48);
        let mut peer = Peer::connect(server, client)?;
        peer.send(&Message::Client(ClientRequest::Current { partition, call: 0 }))?;
        let after = loop {
            match peer.answer()? {
                ServerReply::Current { mark, .. } => break mark,
                ServerReply::FetchRefused { reason, .. } => bail!("{partition}: {reason}"),
                _ => {}
            }
        };
        let in_message = IN_MESSAGE.min(in_flight);
        let payload = |first: usize| {
            let count = in_message.min(records - first);
            let mut run = RunWriter::new(Encoding::default());
            // Nobody else appends, so it is known what will be committed by then.
            let seen = first.saturating_sub(in_flight + IN_MESSAGE) as u64;
            let seen = Mark::before(TransactionId(after.count() + seen));
            for sequence in first as u64..(first + count) as u64 {
                let req_id = ReqId { client, generation, partition, sequence };
                let locks =
                    (0..locks).map(|lock| (LockKind::Write, LockId(sequence * locks + lock)));
                let locks = &locks.collect::<Vec<_>>();
                let header = 0;
                let computed_at = seen;
                let labels = Labels::NONE;
                let record = NewRecord { req_id, header, computed_at, locks, labels, data };
                run.push_new(&record, &Limits::default())?;
            }
            // Only servers have sessions.
            let session = SessionId { epoch: Epoch(0), server: NodeId(0), nonce: 0 };
            let run = run.finish(session).context("a message has a record")?;
            Ok((run.bytes, run.count))
        };
        let payloads = (0..records).step_by(in_message).map(payload);
        let payloads = payloads.collect::<anyhow::Result<_>>()?;
        Ok(Self { server: server.clone(), partition, generation, client, after, payloads })
    }

    fn mount(self) -> anyhow::Result<Mounted> {
        let Self { server, partition, generation, client, after, payloads } = self;
        let mut peer = Peer::connect(&server, client)?;
        let mount = MountId(1);
        let mode = FeedMode::Headers;
        let credit = u32::MAX;
        let request =
            ClientRequest::Mount { partition, generation, mount, after, mode, credit, log: None };
        peer.send(&Message::Client(request))?;
        let session = loop {
            match peer.answer()? {
                ServerReply::Ready { session, .. } => break session,
                ServerReply::Unmounted { reason, .. } => bail!("{partition}: {reason}"),
                _ => {}
            }
        };
        let append = |(payload, count)| {
            let request = ClientRequest::Append { partition, mount, session, count };
            let mut message = BytesMut::new();
            Message::Client(request).with(payload).encode(&mut message);
            (message, count as usize)
        };
        Ok(Mounted { peer, messages: payloads.into_iter().map(append).collect() })
    }
}

/// A load that can begin.
struct Mounted {
    peer: Peer,
    /// Each with the number of its records.
    messages: Vec<(BytesMut, usize)>,
}

impl Mounted {
    /// Sends it all, and waits until it is committed.
    fn replay(mut self, in_flight: usize) -> anyhow::Result<()> {
        let mut undecided = 0;
        let mut messages = self.messages.iter();
        loop {
            while undecided < in_flight
                && let Some((message, count)) = messages.next()
            {
                self.peer.stream.write_all(message)?;
                undecided += count;
            }
            if undecided == 0 {
                return Ok(());
            }
            match self.peer.answer()? {
                ServerReply::Feed { count, .. } => undecided -= (count as usize).min(undecided),
                ServerReply::AppendRefused { reason, .. } => bail!("refused: {reason}"),
                ServerReply::Conflict { .. } => {
                    bail!(
                        "a record conflicts: somebody else appends, or the node remembers fewer locks"
                    )
                }
                _ => {}
            }
        }
    }
}

//! Faults that last until the scenario repairs them.

use std::slice;
use std::time::Duration;

use clap::ValueEnum;
use madsim::time::sleep;
use waltz_core::io::Address;
use waltz_core::journal::{parse_segment_name, segment_name};
use waltz_core::time::{Random, Time};
use waltz_runtime_sim::{Crash, Event, Latency, Quality, SimDisks};

use super::{Run, SECOND, clients};
use crate::cluster::address;

/// The most data in a packet that [`Fault::LargePackets`] lets through.
pub(super) const LARGEST_PACKET_BYTES: usize = 1400;
/// A node must have stopped this long after it has lost its journal.
const STOPS_WITHIN: Duration = Duration::from_secs(1);

/// A lasting fault of one node. `--set sickness=NAME` chooses one, and `--list` prints these comments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Fault {
    /// A firewall drops the connections to the node.
    Inbound,
    /// A firewall drops its connections to other nodes.
    Outbound,
    /// Its process is stopped for most of the time, too briefly for the failure detector.
    ShortPauses,
    /// The same with pauses of up to a second.
    LongPauses,
    /// Its disk completes no sync and no read.
    HungDisk,
    /// Its disk completes no sync.
    HungWrites,
    /// Its disk completes no read.
    HungReads,
    /// Its disk takes one to two seconds for each sync and read.
    SlowDisk,
    /// Its packets take 60 to 130 ms in each direction.
    SlowNetwork,
    /// It reaches clients and an external coordinator, but no other node.
    Isolated,
    /// It has lost power.
    Dead,
    /// It loses its network for a few seconds whenever it serves a partition.
    Relapsing,
    /// Only one client can't connect to it.
    OneClient,
    /// Its network drops the large packets that it sends, those that it receives, or both.
    LargePackets,
    /// While it runs, its journal is removed, loses its newest segment, or is replaced by a copy.
    RemovedJournal,
}

impl Fault {
    pub(crate) const ALL: &[Self] = &[
        Self::Inbound,
        Self::Outbound,
        Self::ShortPauses,
        Self::LongPauses,
        Self::HungDisk,
        Self::HungWrites,
        Self::HungReads,
        Self::SlowDisk,
        Self::SlowNetwork,
        Self::Isolated,
        Self::Dead,
        Self::Relapsing,
        Self::OneClient,
        Self::LargePackets,
        Self::RemovedJournal,
    ];

    /// The faults that also strike all nodes at once.
    pub(super) const SHARED: &[Self] =
        &[Self::ShortPauses, Self::HungDisk, Self::SlowDisk, Self::SlowNetwork];

    pub(super) fn is_of_disk(self) -> bool {
        matches!(self, Self::HungDisk | Self::HungWrites | Self::HungReads | Self::SlowDisk)
    }

    /// Whether the node's process ends.
    pub(super) fn is_fatal(self) -> bool {
        matches!(self, Self::Dead | Self::RemovedJournal)
    }

    /// Whether the node is unfit to serve at all times.
    pub(super) fn is_constant(self) -> bool {
        !matches!(self, Self::Relapsing | Self::OneClient)
    }

    /// Keeps the fault in place until the given time. The caller then repairs networks and disks.
    pub(super) async fn inject(self, run: Run, index: u32, until: Time, mut random: Random) {
        let world = &run.world;
        let host = address(index);
        world.trace().record(world.now(), Event::on(&host, format_args!("fault: {self:?}")));
        let network = world.network();
        let peers: Vec<_> = run.cluster.addresses().into_iter().filter(|it| *it != host).collect();
        let all: Vec<Address> = peers.iter().cloned().chain([clients::host()]).collect();
        let ways = || all.iter().flat_map(|other| [(&host, other), (other, &host)]);
        match self {
            Self::Inbound => all.iter().for_each(|other| network.block(other, &host)),
            Self::Outbound => peers.iter().for_each(|other| network.block(&host, other)),
            Self::Isolated => network.partition(&[slice::from_ref(&host), &peers]),
            Self::OneClient => network.block(&clients::unlucky_host(), &host),
            Self::SlowNetwork => {
                let latency = Latency::micros(60_000, 70_000 + random.bits() % 60_000);
                let slow = Quality { latency, ..Quality::default() };
                ways().for_each(|(from, to)| network.set_quality(from, to, slow));
            }
            Self::LargePackets => {
                let narrow =
                    Quality { largest_packet_bytes: LARGEST_PACKET_BYTES, ..Quality::default() };
                let spared = [None, Some(true), Some(false)][random.bits() as usize % 3];
                for (from, to) in ways() {
                    let is_outbound = *from == host;
                    if spared != Some(is_outbound) {
                        network.set_quality(from, to, narrow);
                    }
                }
            }
            Self::RemovedJournal => {
                run.cluster.may_stop(index);
                remove_journal(world.disks(), &host, &mut random);
                sleep(STOPS_WITHIN).await;
                if !run.cluster.has_stopped(index) {
                    run.work.lock().errors.push(format!("{host} goes on without its journal"));
                }
                sleep(until.since(world.now())).await;
                run.cluster.replace_disk(index);
            }
            Self::SlowDisk => world.disks().change_quality(&host, |quality| {
                quality.sync = Latency::micros(1_000_000, 2_000_000);
                quality.read = quality.sync;
            }),
            Self::Dead => {
                run.cluster.crash(index, Crash::Power);
                sleep(until.since(world.now())).await;
                run.cluster.boot(index);
            }
            Self::ShortPauses | Self::LongPauses => {
                let (least, most) =
                    if self == Self::ShortPauses { (110, 140) } else { (300, 1000) };
                while world.now() < until {
                    let pause = Duration::from_millis(least + random.bits() % (most - least));
                    world.pause(&host);
                    sleep(pause).await;
                    world.resume(&host);
                    sleep(pause / 4).await;
                }
            }
            Self::HungDisk | Self::HungWrites | Self::HungReads => {
                while world.now() < until {
                    let left = until.since(world.now());
                    let hung = Latency::micros(left.as_micros() as u64, left.as_micros() as u64);
                    world.disks().change_quality(&host, |quality| match self {
                        Self::HungWrites => quality.sync = hung,
                        Self::HungReads => quality.read = hung,
                        _ => (quality.sync, quality.read) = (hung, hung),
                    });
                    sleep(left.min(SECOND)).await;
                }
            }
            Self::Relapsing => {
                let mut known = 0;
                while world.now() < until {
                    let opened = run.sessions_of(index);
                    if opened > known {
                        ways().for_each(|(from, to)| network.cut(from, to));
                        sleep(SECOND * 5 / 2).await;
                        ways().for_each(|(from, to)| network.heal(from, to));
                        known = run.sessions_of(index);
                    }
                    sleep(SECOND / 4).await;
                }
            }
        }
    }
}

fn remove_journal(disks: &SimDisks, host: &Address, random: &mut Random) {
    let names: Vec<_> = disks.files(host).into_iter().map(|(name, _)| name).collect();
    match random.bits() % 3 {
        0 => names.iter().for_each(|name| disks.remove_name(host, name)),
        1 => disks.replace_with_copies(host),
        _ => {
            // The file of an older segment may be one that the journal has released.
            let newest = names.iter().filter_map(|name| parse_segment_name(name)).max();
            disks.remove_name(host, &segment_name(newest.expect("a journal has a segment")));
        }
    }
}

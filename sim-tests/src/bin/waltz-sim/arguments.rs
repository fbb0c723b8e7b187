//! The command-line arguments of `waltz-sim`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Parser};
use waltz_core::explorer::Start;
use waltz_core::id::{NotAPartition, PartitionId, TransactionId};
use waltz_core::planted::{Planted, PlantedBug};
use waltz_sim_tests::planted::all_bugs;
use waltz_sim_tests::{Overrides, Request, Size};
use waltz_trace_viewer::Filter;

/// Simulate whole clusters from a seed.
#[derive(Debug, Parser)]
#[command(name = "waltz-sim", group = ArgGroup::new("what").required(true))]
#[command(group = ArgGroup::new("seeded").args(["seed", "seeds"]))]
#[command(group = ArgGroup::new("timed").args(["seeds", "explore"]))]
#[command(group = ArgGroup::new("one_run").args(["seed", "shrink"]).multiple(true))]
pub(crate) struct Arguments {
    /// Replay this seed
    #[arg(long, group = "what")]
    pub(crate) seed: Option<u64>,

    /// Run every seed of a range
    #[arg(long, value_name = "FROM..TO", group = "what", value_parser = range)]
    pub(crate) seeds: Option<(u64, u64)>,

    /// Describe the scenarios, settings and faults that --set accepts
    #[arg(long, group = "what")]
    pub(crate) list: bool,

    /// Print the trace hashes that tests/pinned.txt holds
    #[arg(long, group = "what")]
    pub(crate) pin: bool,

    /// Rewrite tests/pinned.txt, and the rows of tests/planted.txt whose first seeds no longer find their bug
    #[arg(long, group = "what")]
    pub(crate) repair: bool,

    /// For each planted bug, print how many seeds (0..200 unless given) and how many runs of the smaller simulations
    /// detect it; fails if a bug goes undetected
    #[arg(
        long,
        value_name = "FROM..TO",
        group = "what",
        value_parser = range,
        num_args = 0..=1,
        default_missing_value = "0..200"
    )]
    pub(crate) table: Option<(u64, u64)>,

    /// Print one JSON object per planted bug
    #[arg(long, requires = "table")]
    pub(crate) json: bool,

    /// Visit every state of two sessions on three or four replicas, breadth first, from all start states or from this one
    #[arg(long, value_name = "START", group = "what", value_parser = start)]
    pub(crate) explore: Option<Option<String>>,

    /// With --seeds, begin no seed after this time. With --explore, the time for all starts together (10 unless given)
    #[arg(long, requires = "timed", conflicts_with = "shrink", value_parser = minutes)]
    pub(crate) minutes: Option<Duration>,

    /// How many steps to go from each start at most
    #[arg(long, requires = "explore", default_value_t = usize::MAX, hide_default_value = true)]
    pub(crate) depth: usize,

    /// How many states of one start to visit at most; a million take about a gigabyte of memory
    #[arg(long, requires = "explore", default_value_t = 6_000_000)]
    pub(crate) states: usize,

    /// Longer runs
    #[arg(long)]
    long: bool,

    /// Plant this protocol bug; a run that detects it fails. Restricts --table and --repair to this bug
    #[arg(long, value_name = "RULE", value_parser = rule)]
    pub(crate) planted: Option<PlantedBug>,

    /// Change the plan of each seed, such as trials,nodes=3,with=kill.50,without=power+pause; see --list
    #[arg(long, value_name = "CHANGES", conflicts_with_all = ["list", "pin", "repair", "table", "explore"], default_value = "")]
    set: Overrides,

    /// Minimize the seed, or the first failing seed of the range, and print it as a test; Ctrl-C prints the best so far
    #[arg(long, requires = "seeded", conflicts_with_all = ["list", "pin", "repair", "table", "explore"])]
    pub(crate) shrink: bool,

    /// Write the run to this file, as a page for a browser; with --shrink, the smaller run beside it
    #[arg(long, value_name = "FILE", requires = "one_run")]
    pub(crate) html: Option<PathBuf>,

    /// Write the last inputs of each node to this directory, for `waltz replay`
    #[arg(long, value_name = "DIR", requires = "seed", conflicts_with = "shrink")]
    pub(crate) recordings: Option<PathBuf>,

    /// Print the events of the run
    #[arg(long, requires = "seed", conflicts_with = "shrink")]
    pub(crate) trace: bool,

    /// Include pings and similar events
    #[arg(long, requires = "trace")]
    pings: bool,

    /// Show only events of this host, such as n2 or service-1
    #[arg(long, requires = "trace")]
    node: Option<String>,

    /// Show only events of this partition, such as p0
    #[arg(long, requires = "trace", value_parser = partition)]
    partition: Option<PartitionId>,

    /// Show only events of this transaction, such as p0/17, including marks that cover it and faults of the hosts
    /// involved
    #[arg(long, requires = "trace", value_parser = transaction)]
    transaction: Option<(PartitionId, TransactionId)>,
}

/// The name of a rule on the command line: its words in lower case.
pub(crate) fn name_of(bug: PlantedBug) -> String {
    let mut name = String::new();
    for letter in format!("{bug:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.extend(letter.to_lowercase());
    }
    name
}

fn rule(name: &str) -> Result<PlantedBug, String> {
    let rule = all_bugs().into_iter().find(|bug| name_of(*bug) == name);
    rule.ok_or_else(|| {
        let names: Vec<_> = all_bugs().into_iter().map(name_of).collect();
        format!("the rules are {}", names.join(", "))
    })
}

fn start(name: &str) -> Result<String, String> {
    let names: BTreeSet<_> = Start::all().into_iter().map(|start| start.name).collect();
    let known = names.get(name).map(|name| (*name).to_owned());
    known.ok_or_else(|| format!("the starts are {}", Vec::from_iter(names).join(", ")))
}

fn minutes(text: &str) -> Result<Duration, String> {
    let minutes = text.parse::<f64>().map_err(|error| error.to_string())?;
    Duration::try_from_secs_f64(minutes * 60.0).map_err(|error| error.to_string())
}

fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|error| format!("{text:?}: {error}"))
}

fn range(text: &str) -> Result<(u64, u64), String> {
    let (from, to) = text.split_once("..").ok_or("a range is written FROM..TO, such as 0..2000")?;
    let from = number(from)?;
    let to = number(to)?;
    if from >= to { Err("the range is empty".to_owned()) } else { Ok((from, to)) }
}

fn partition(text: &str) -> Result<PartitionId, String> {
    text.parse().map_err(|error: NotAPartition| error.to_string())
}

fn transaction(text: &str) -> Result<(PartitionId, TransactionId), String> {
    let parts = text.rsplit_once('/').ok_or("a transaction is written pN/ID, such as p0/17")?;
    Ok((partition(parts.0)?, TransactionId(number(parts.1)?)))
}

impl Arguments {
    pub(crate) fn request(&self, seed: u64) -> Request {
        // The notes of hours take gigabytes, so only who reads them gets them.
        let is_read = self.set.hours.is_none() || self.trace || self.html.is_some();
        Request {
            seed,
            size: if self.long { Size::Long } else { Size::Short },
            planted: self.planted.map_or(Planted::NONE, Planted::bug),
            overrides: self.set.clone(),
            is_told: self.seed.is_some() && !self.shrink && is_read,
            is_recorded: self.recordings.is_some(),
        }
    }

    /// Which events are printed.
    pub(crate) fn filter(&self) -> Filter {
        Filter {
            host: self.node.clone(),
            partition: self.partition,
            transaction: self.transaction,
            pings: self.pings,
        }
    }

    /// The command that replays a run.
    pub(crate) fn replay(&self, request: &Request) -> String {
        let mut command = request.replay();
        if let Some(bug) = self.planted {
            command.push_str(" --planted ");
            command.push_str(&name_of(bug));
        }
        command
    }
}

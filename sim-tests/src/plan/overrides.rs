//! Overrides of a seed's plan (`--set`). They select a scenario, or describe a minimized run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use clap::ValueEnum;
use waltz_core::locks::LockWindow;
use waltz_core::partition::retention::RetentionConfig;

use super::{FaultKind, Plan, Strength};
use crate::calm::{self, Calm};
use crate::disasters::{Disaster, Pace};
use crate::restores::Case;
use crate::workloads::WorkloadKind;
use crate::{disasters, story};

/// What strikes one disk alone or drains a node for good, and what speaks an older version of the protocol.
/// Runs with named logs or shards go without.
const UNFIT: [FaultKind; 8] = [
    FaultKind::Operate,
    FaultKind::Wipe,
    FaultKind::Smear,
    FaultKind::SetBack,
    FaultKind::Death,
    FaultKind::Rot,
    FaultKind::Misdirect,
    FaultKind::Roll,
];
/// The same for what trims the log `default`.
const UNFIT_FOR_LOGS: [FaultKind; 2] = [FaultKind::Trim, FaultKind::ArchiveOutage];

/// Changes to a plan. Written `nodes=3,services=1,without=kill+power`; nothing, if nothing differs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Overrides {
    /// One situation, in place of the workload and the faults.
    pub case: Option<Case>,
    /// So many nodes.
    pub nodes: Option<u32>,
    /// So many replicas.
    pub replicas: Option<u32>,
    /// So many partitions.
    pub partitions: Option<u32>,
    /// So many application instances.
    pub services: Option<u32>,
    /// So many operations in flight in each.
    pub workers: Option<u32>,
    /// So many operations.
    pub operations: Option<u32>,
    /// A lock window of so many records. A new server reads the newest 16 before it serves, and the others later.
    pub window: Option<u32>,
    /// Faults for so many milliseconds.
    pub storm_ms: Option<u32>,
    /// If there is a number: five replicas lose two for good, get two others, and lose two more.
    pub story: Option<u32>,
    /// Whether the coordinator is outside of the cluster: 1 or 0.
    pub outside: Option<u32>,
    /// Whether there is an archive, if logs are trimmed: 1 or 0.
    pub archive: Option<u32>,
    /// Servers write an archive by themselves, and trim what it has: 1 or 0.
    pub archiving: Option<u32>,
    /// Two commands copy rival logs into the cluster, in place of the workload: 1 or 0.
    pub copying: Option<u32>,
    /// Instances that share a SQL database take the place of the workload: 1 or 0. With 2, an empty database with very
    /// few locks then applies the whole log. 3 runs trials, and 4 checks the bounds on waiting without random faults.
    /// 5 rebuilds a second database, and compares the two. 6 has one directed case for each rule of trials.
    pub databases: Option<u32>,
    /// Instances that decide on entities take the place of the workload: 1 or 0.
    pub entities: Option<u32>,
    /// Processes that share a worker take the place of the workload: 1 or 0, 2 for awkward handlers, or 3 for rollouts.
    pub jobs: Option<u32>,
    /// Carriers take the place of the workload: 1 or 0.
    pub carriers: Option<u32>,
    /// Rival importers take the place of the workload: 1 or 0.
    pub imports: Option<u32>,
    /// Named requests in a log with a window for names take the place of the workload: 1 or 0.
    pub names: Option<u32>,
    /// Clusters are archived, followed, backed up and restored, in place of the workload: 1 or 0. With 2 the
    /// operator often moves the archive, and with 3 a standby takes over from the running cluster.
    pub restores: Option<u32>,
    /// Any number selects the scenario in which a whole application lives through the operator's procedures.
    pub product: Option<u32>,
    /// Any number selects the scenario in which rival processes of two logs use one key store.
    pub vault: Option<u32>,
    /// Kafka listeners and a consumer group take the place of the workload: 1, or 2 for readers with tokens.
    pub kafka: Option<u32>,
    /// Whether servers trim the logs, in seeds in which they do: 1 or 0. With 2 they trim all that they may, unless an
    /// operator trims.
    pub retention: Option<u32>,
    /// Whether nothing fails: 0 for a storm, 1 for clients that do as in a storm, 2 for some that never
    /// pause.
    pub calm: Option<u32>,
    /// 1: named logs are created and deleted meanwhile. 2: a name is reused while a node is cut off, in place of the
    /// workload. No disk is lost in either, because the simulated operator repairs only the log `default`.
    pub logs: Option<u32>,
    /// Clients read by locks and events, and append with conditions: 1 or 0.
    pub histories: Option<u32>,
    /// 1: the workload is the bank, whose instances share a database.
    pub bank: Option<u32>,
    /// 1: most clients only append, and get receipts instead of records.
    pub writers: Option<u32>,
    /// 1: clients send bursts that must keep their order, and use marks that only other clients have seen.
    pub answers: Option<u32>,
    /// 1: the workloads of `histories`, `databases` and `restores` append atomic groups. That of `histories` also uses
    /// colliding keys and request names.
    pub groups: Option<u32>,
    /// Any number selects the disaster scenario: recoveries, restores, deletions and renames, without other faults.
    /// With 2 there are only recoveries by force.
    pub disasters: Option<u32>,
    /// The same for so many hours, with quiet times between.
    pub hours: Option<u32>,
    /// Lasting faults strike a minority of the nodes (1) or all nodes (2), in place of the workload and the storm.
    pub sick: Option<u32>,
    /// Chooses that fault by its position in `sick/faults.rs`, counted from 0.
    pub sickness: Option<u32>,
    /// Each process has two shards: 1 or 0. No disk is lost alone then, as the operator knows first shards only.
    pub shards: Option<u32>,
    /// The cluster replaces disks that are missing for so many milliseconds; 0: the operator does.
    pub heal_ms: Option<u32>,
    /// 0: none of the faults that the seed draws, so that only those of `with` strike.
    pub faults: Option<u32>,
    /// These faults, with these strengths: `kill.50` kills a process about every 50 ms, and `loss.500` drops 500
    /// packets in a million.
    pub with: BTreeMap<FaultKind, u32>,
    /// None of these faults.
    pub without: BTreeSet<FaultKind>,
    /// Not these times of a fault, counted from 0: `kill.2` is the third.
    pub skip: BTreeSet<(FaultKind, u32)>,
    /// The same plan with other luck: schedule, delays and moments of faults are drawn anew.
    pub luck: Option<u32>,
}

impl Overrides {
    /// No fault of this kind.
    #[must_use]
    pub fn without(mut self, fault: FaultKind) -> Self {
        self.without.insert(fault);
        self
    }

    pub(super) fn apply(&self, plan: &mut Plan) {
        let shape = &mut plan.shape;
        if let Some(nodes) = self.nodes {
            // A node that only stores, or only serves, does both in another cluster.
            shape.nodes = nodes;
            shape.storages = nodes;
            shape.servers = nodes;
        }
        shape.replicas = self.replicas.unwrap_or(shape.replicas);
        shape.partitions = self.partitions.unwrap_or(shape.partitions);
        plan.services = self.services.unwrap_or(plan.services).max(1);
        plan.workers = self.workers.map_or(plan.workers, |workers| workers as usize).max(1);
        plan.operations = self.operations.map_or(plan.operations, u64::from).max(1);
        if let Some(records) = self.window {
            plan.locks = LockWindow { records: records.into(), locks: 2 * records as usize };
        }
        plan.storm = self.storm_ms.map_or(plan.storm, |ms| Duration::from_millis(ms.into()));
        if self.faults == Some(0) {
            plan.faults = BTreeMap::new();
            plan.calm = None;
        }
        for (fault, strength) in &self.with {
            plan.faults.insert(*fault, Strength(u64::from(*strength).max(1)));
        }
        plan.faults.retain(|fault, _| !self.without.contains(fault));
        let is_left = |(fault, _): &&(FaultKind, u32)| plan.faults.contains_key(fault);
        plan.skipped = self.skip.iter().filter(is_left).copied().collect();
        plan.old &= plan.faults.contains_key(&FaultKind::Roll);
        plan.outside = self.outside.map_or(plan.outside, |outside| outside != 0);
        plan.archive = self.archive.map_or(plan.archive, |archive| archive != 0) && plan.trims();
        plan.faults.retain(|fault, _| plan.archive || *fault != FaultKind::ArchiveOutage);
        // Readers are registered as consumers only where no operator trims. Retention would overtake them otherwise.
        if self.retention == Some(0) || plan.trims() {
            plan.retention = RetentionConfig::default();
        } else if self.retention == Some(2) {
            plan.retention = RetentionConfig { bytes: Some(1), ..RetentionConfig::default() };
        }
        if self.logs.is_some_and(|logs| logs != 0) {
            plan.logs = true;
            plan.faults
                .retain(|fault, _| !UNFIT.contains(fault) && !UNFIT_FOR_LOGS.contains(fault));
            plan.old = false;
            plan.archive = false;
            plan.retention = RetentionConfig::default();
        }
        if self.logs == Some(2) {
            crate::reused_names::prepare(plan);
        }
        if self.shards.is_some_and(|shards| shards != 0) {
            plan.shards = true;
            plan.old = false;
            // Replicas are moved by command to first shards only.
            plan.faults.retain(|fault, _| !UNFIT.contains(fault) && *fault != FaultKind::Move);
        }
        if let Some(after) = self.heal_ms {
            plan.heal_after = (after > 0).then(|| Duration::from_millis(after.into()));
        }
        if let Some(calm) = self.calm {
            calm::prepare(plan, Calm::numbered(calm));
        }
        if self.names.is_some_and(|names| names != 0) {
            crate::request_names::prepare(plan);
        }
        if self.imports.is_some_and(|imports| imports != 0) {
            crate::imports::prepare(plan);
        }
        if self.archiving.is_some_and(|archiving| archiving != 0) {
            crate::archiving::prepare(plan);
        }
        if self.copying.is_some_and(|copying| copying != 0) {
            crate::copying::prepare(plan);
        }
        if self.entities.is_some_and(|entities| entities != 0) {
            crate::entities::prepare(plan);
        }
        if self.jobs.is_some_and(|jobs| jobs != 0) {
            crate::jobs::prepare(plan);
        }
        if self.jobs == Some(2) {
            // A database that goes back needs the log from its beginning.
            plan.awkward_handlers = true;
            plan.retention = Default::default();
        }
        if self.jobs == Some(3) {
            crate::jobs::rollouts::prepare(plan);
        }
        if self.carriers.is_some_and(|carriers| carriers != 0) {
            crate::carriers::prepare(plan);
        }
        if let Some(number @ 1..) = self.databases {
            crate::databases::prepare(plan, number);
        }
        match self.kafka {
            None | Some(0) => {}
            Some(2) => crate::kafka::readers::prepare(plan),
            Some(_) => crate::kafka::prepare(plan),
        }
        if self.bank.is_some_and(|bank| bank != 0) {
            plan.workload = WorkloadKind::Bank;
        }
        if self.histories.is_some_and(|histories| histories != 0) {
            plan.workload = WorkloadKind::Histories;
        }
        if self.writers.is_some_and(|writers| writers != 0) {
            plan.workload = WorkloadKind::Writers;
            plan.services += 6;
        }
        if self.answers.is_some_and(|answers| answers != 0) {
            plan.workload = WorkloadKind::Answers;
            plan.services += 2;
        }
        if self.groups.is_some_and(|groups| groups != 0) {
            plan.groups = true;
            // Older versions refuse groups.
            plan.faults.remove(&FaultKind::Roll);
            plan.old = false;
        }
        if let Some(number @ 1..) = self.sick {
            crate::sick::prepare(plan, number, self.sickness);
        }
        if self.story.is_some() {
            story::prepare(plan);
        }
        plan.only_disaster = (self.disasters == Some(2)).then_some(Disaster::Recover);
        match self.hours {
            Some(hours) => disasters::prepare(plan, Pace::Hours(hours)),
            None if self.disasters.is_some() => disasters::prepare(plan, Pace::Seconds),
            None => {}
        }
    }

    /// Its numbers by name.
    fn numbers(&self) -> [(&'static str, Option<u32>); 39] {
        [
            ("nodes", self.nodes),
            ("replicas", self.replicas),
            ("partitions", self.partitions),
            ("services", self.services),
            ("workers", self.workers),
            ("operations", self.operations),
            ("window", self.window),
            ("storm_ms", self.storm_ms),
            ("story", self.story),
            ("outside", self.outside),
            ("archive", self.archive),
            ("archiving", self.archiving),
            ("copying", self.copying),
            ("databases", self.databases),
            ("entities", self.entities),
            ("jobs", self.jobs),
            ("carriers", self.carriers),
            ("imports", self.imports),
            ("names", self.names),
            ("restores", self.restores),
            ("product", self.product),
            ("vault", self.vault),
            ("kafka", self.kafka),
            ("retention", self.retention),
            ("calm", self.calm),
            ("logs", self.logs),
            ("histories", self.histories),
            ("bank", self.bank),
            ("writers", self.writers),
            ("answers", self.answers),
            ("groups", self.groups),
            ("disasters", self.disasters),
            ("hours", self.hours),
            ("sick", self.sick),
            ("sickness", self.sickness),
            ("shards", self.shards),
            ("heal_ms", self.heal_ms),
            ("faults", self.faults),
            ("luck", self.luck),
        ]
    }

    fn number_mut(&mut self, name: &str) -> Option<&mut Option<u32>> {
        match name {
            "nodes" => Some(&mut self.nodes),
            "replicas" => Some(&mut self.replicas),
            "partitions" => Some(&mut self.partitions),
            "services" => Some(&mut self.services),
            "workers" => Some(&mut self.workers),
            "operations" => Some(&mut self.operations),
            "window" => Some(&mut self.window),
            "storm_ms" => Some(&mut self.storm_ms),
            "story" => Some(&mut self.story),
            "outside" => Some(&mut self.outside),
            "archive" => Some(&mut self.archive),
            "archiving" => Some(&mut self.archiving),
            "copying" => Some(&mut self.copying),
            "databases" => Some(&mut self.databases),
            "entities" => Some(&mut self.entities),
            "jobs" => Some(&mut self.jobs),
            "carriers" => Some(&mut self.carriers),
            "imports" => Some(&mut self.imports),
            "names" => Some(&mut self.names),
            "restores" => Some(&mut self.restores),
            "product" => Some(&mut self.product),
            "vault" => Some(&mut self.vault),
            "kafka" => Some(&mut self.kafka),
            "retention" => Some(&mut self.retention),
            "calm" => Some(&mut self.calm),
            "logs" => Some(&mut self.logs),
            "bank" => Some(&mut self.bank),
            "writers" => Some(&mut self.writers),
            "answers" => Some(&mut self.answers),
            "histories" => Some(&mut self.histories),
            "groups" => Some(&mut self.groups),
            // `upheaval` is the older name, which saved commands may still use.
            "disasters" | "upheaval" => Some(&mut self.disasters),
            "hours" => Some(&mut self.hours),
            "sick" => Some(&mut self.sick),
            "sickness" => Some(&mut self.sickness),
            "shards" => Some(&mut self.shards),
            "heal_ms" => Some(&mut self.heal_ms),
            "faults" => Some(&mut self.faults),
            "luck" => Some(&mut self.luck),
            _ => None,
        }
    }
}

impl fmt::Display for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers = self.numbers().into_iter();
        let mut parts: Vec<String> =
            numbers.filter_map(|(name, number)| Some(format!("{name}={}", number?))).collect();
        parts.extend(self.case.map(|case| format!("case={}", case.name())));
        if !self.with.is_empty() {
            let faults = self.with.iter().map(|(fault, every)| format!("{}.{every}", fault.name()));
            parts.push(format!("with={}", faults.collect::<Vec<_>>().join("+")));
        }
        if !self.without.is_empty() {
            let names: Vec<_> = self.without.iter().map(|fault| fault.name()).collect();
            parts.push(format!("without={}", names.join("+")));
        }
        if !self.skip.is_empty() {
            let times = self.skip.iter().map(|(fault, time)| format!("{}.{time}", fault.name()));
            parts.push(format!("skip={}", times.collect::<Vec<_>>().join("+")));
        }
        f.write_str(&parts.join(","))
    }
}

impl FromStr for Overrides {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut overrides = Self::default();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').ok_or("a change is written NAME=VALUE")?;
            if name == "case" {
                overrides.case = Some(case_named(value)?);
                continue;
            }
            if name == "with" {
                for fault in value.split('+') {
                    overrides.with.extend([fault_and_number(fault)?]);
                }
                continue;
            }
            // Saved commands may still use these older forms of `with`.
            if let Some(fault @ ("rot" | "misdirect")) = name.strip_suffix("_ms") {
                overrides.with.extend([fault_and_number(&format!("{fault}.{value}"))?]);
                continue;
            }
            if name == "without" {
                for name in value.split('+') {
                    let fault = FaultKind::named(name);
                    overrides.without.insert(fault.ok_or(format!("no fault is called {name:?}"))?);
                }
                continue;
            }
            if name == "skip" {
                let times = value.split('+').map(fault_and_number);
                overrides.skip = times.collect::<Result<_, _>>()?;
                continue;
            }
            let number = overrides.number_mut(name).ok_or(format!("nothing is called {name:?}"))?;
            *number = Some(value.parse().map_err(|error| format!("{part}: {error}"))?);
        }
        Ok(overrides)
    }
}

fn case_named(name: &str) -> Result<Case, String> {
    Case::from_str(name, false).map_err(|_| {
        let names: Vec<_> = Case::value_variants().iter().map(|case| case.name()).collect();
        format!("no case is called {name:?}: the cases are {}", names.join(", "))
    })
}

/// Parses a fault with a number, such as `kill.2`.
fn fault_and_number(text: &str) -> Result<(FaultKind, u32), String> {
    let (name, number) = text.split_once('.').ok_or(format!("write {text:?} as FAULT.NUMBER"))?;
    let fault = FaultKind::named(name).ok_or(format!("no fault is called {name:?}"))?;
    Ok((fault, number.parse().map_err(|error| format!("{text}: {error}"))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overrides_survive_being_written() {
        let overrides = Overrides { nodes: Some(3), luck: Some(7), ..Overrides::default() }
            .without(FaultKind::Power)
            .without(FaultKind::OneWay);
        let overrides = Overrides { skip: [(FaultKind::Kill, 2)].into(), ..overrides };
        let overrides = Overrides { with: [(FaultKind::Kill, 50)].into(), ..overrides };
        let text = overrides.to_string();
        assert_eq!(text, "nodes=3,luck=7,with=kill.50,without=power+one-way,skip=kill.2");
        assert_eq!(text.parse(), Ok(overrides));
        assert_eq!("".parse(), Ok(Overrides::default()));
        assert_eq!(Overrides::default().to_string(), "");
        for (name, _) in Overrides::default().numbers() {
            let text = format!("{name}=5");
            assert_eq!(text.parse::<Overrides>().map(|parsed| parsed.to_string()), Ok(text));
        }
    }

    #[test]
    fn a_case_survives_being_written() {
        let parsed = "case=rival-rename".parse::<Overrides>().unwrap();
        assert_eq!(parsed.case, Some(Case::RivalRename));
        assert_eq!(parsed.to_string(), "case=rival-rename");
    }

    #[test]
    fn added_trims_turn_retention_off() {
        let overrides = "with=trim.300".parse().unwrap();
        for seed in 0..50 {
            let plan = crate::Request::new(seed).plan().with(&overrides);
            assert_eq!(plan.retention, RetentionConfig::default(), "seed {seed}");
        }
    }

    #[test]
    fn older_names_are_still_understood() {
        let parsed = "upheaval=1,rot_ms=5,misdirect_ms=7".parse::<Overrides>();
        assert_eq!(parsed, "disasters=1,with=rot.5+misdirect.7".parse());
        assert!(parsed.is_ok());
    }

    #[test]
    fn what_is_unknown_is_refused() {
        for text in [
            "nodes",
            "nodes=x",
            "colour=3",
            "case=rain",
            "without=rain",
            "skip=kill",
            "skip=rain.1",
        ] {
            assert!(text.parse::<Overrides>().is_err(), "{text}");
        }
    }
}

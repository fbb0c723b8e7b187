//! Overrides of a seed's plan (`--set`). They select a scenario, or describe a minimized run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use clap::ValueEnum;
use waltz_core::locks::LockWindow;
use waltz_core::partition::retention::RetentionConfig;

use super::{FaultKind, Plan, Scenario, Strength};
use crate::calm::{self, Calm};
use crate::disasters::{Disaster, Pace};
use crate::restores::{Case, Focus};
use crate::workloads::WorkloadKind;
use crate::{databases, disasters, sick, story};

/// What strikes one disk alone or drains a node for good, and what restarts a single shard.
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

/// Changes to a plan. Written `trials,nodes=3,without=kill+power`; nothing, if nothing differs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Overrides {
    /// At most one scenario of each family.
    pub(crate) scenarios: BTreeSet<Scenario>,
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
    /// Whether the coordinator is outside of the cluster: 1 or 0.
    pub outside: Option<u32>,
    /// Whether there is an archive, if logs are trimmed: 1 or 0.
    pub archive: Option<u32>,
    /// Runs the disaster scenario for so many hours, with quiet times between.
    pub hours: Option<u32>,
    /// The lasting fault in the scenarios with sick nodes.
    pub(crate) sickness: Option<sick::Fault>,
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

/// A setting that is written `NAME=NUMBER`.
pub(super) struct Number {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    read: fn(&Overrides) -> Option<u32>,
    write: fn(&mut Overrides, u32),
}

/// Makes a [`Number`] of each field, under the field's name.
macro_rules! numbers {
    ($($field:ident $about:literal;)*) => {
        &[$(Number {
            name: stringify!($field),
            about: $about,
            read: |overrides| overrides.$field,
            write: |overrides, number| overrides.$field = Some(number),
        },)*]
    };
}

pub(super) const NUMBERS: &[Number] = numbers! {
    nodes "The number of nodes.";
    replicas "The number of replicas of each partition.";
    partitions "The number of partitions.";
    services "The number of application instances.";
    workers "The number of operations that each instance has in flight.";
    operations "The number of operations in all.";
    window "The lock window, in records. With 64, new servers take appends before their lock tables are complete.";
    storm_ms "For how many milliseconds faults are injected.";
    outside "1 for an external coordinator, 0 for the embedded one.";
    archive "1 if what the operator trims is in an archive, 0 if not.";
    hours "Runs `disasters` for so many hours, with quiet times between, and checks for leaks.";
    heal_ms "The cluster replaces disks that are missing for so many milliseconds. With 0, the operator does.";
    faults "0 turns off the faults that the seed has drawn, so that only those of `with` strike.";
    luck "Keeps the plan, and draws other delays, schedules and times of faults.";
};

impl Overrides {
    /// No fault of this kind.
    #[must_use]
    pub fn without(mut self, fault: FaultKind) -> Self {
        self.without.insert(fault);
        self
    }

    fn has(&self, scenario: Scenario) -> bool {
        self.scenarios.contains(&scenario)
    }

    /// Returns the value that stands beside the first selected scenario.
    fn choose<T: Copy>(&self, choices: &[(Scenario, T)]) -> Option<T> {
        choices.iter().find(|(scenario, _)| self.has(*scenario)).map(|(_, value)| *value)
    }

    /// Selects the run of `restores/` that replaces the whole plan, if any.
    pub(crate) fn focus(&self) -> Option<Focus> {
        self.case.map(Focus::Case).or(self.choose(&[
            (Scenario::Product, Focus::Product),
            (Scenario::Vault, Focus::Vault),
            (Scenario::Restores, Focus::Mixed),
            (Scenario::ArchiveMoves, Focus::Moves),
            (Scenario::Takeovers, Focus::Takeovers),
        ]))
    }

    /// Later steps overwrite parts of earlier ones, so their order decides what a seed means.
    pub(super) fn apply(&self, plan: &mut Plan) {
        self.apply_sizes_and_faults(plan);
        self.apply_cluster(plan);
        self.apply_application(plan);
        self.apply_workload(plan);
        self.apply_scripted_faults(plan);
    }

    fn apply_sizes_and_faults(&self, plan: &mut Plan) {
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
        plan.outside = self.outside.map_or(plan.outside, |outside| outside != 0);
        plan.archive = self.archive.map_or(plan.archive, |archive| archive != 0) && plan.trims();
        plan.faults.retain(|fault, _| plan.archive || *fault != FaultKind::ArchiveOutage);
    }

    fn apply_cluster(&self, plan: &mut Plan) {
        // Readers are registered as consumers only where no operator trims. Retention would overtake them otherwise.
        if self.has(Scenario::NoRetention) || plan.trims() {
            plan.retention = RetentionConfig::default();
        } else if self.has(Scenario::EagerRetention) {
            plan.retention = RetentionConfig { bytes: Some(1), ..RetentionConfig::default() };
        }
        if self.has(Scenario::NamedLogs) || self.has(Scenario::ReusedNames) {
            plan.logs = true;
            plan.faults
                .retain(|fault, _| !UNFIT.contains(fault) && !UNFIT_FOR_LOGS.contains(fault));
            plan.archive = false;
            plan.retention = RetentionConfig::default();
        }
        if self.has(Scenario::ReusedNames) {
            crate::reused_names::prepare(plan);
        }
        if self.has(Scenario::Shards) {
            plan.shards = true;
            // Replicas are moved by command to first shards only.
            plan.faults.retain(|fault, _| !UNFIT.contains(fault) && *fault != FaultKind::Move);
        }
        if let Some(after) = self.heal_ms {
            plan.heal_after = (after > 0).then(|| Duration::from_millis(after.into()));
        }
        let calm = self.choose(&[
            (Scenario::NeverCalm, None),
            (Scenario::Calm, Some(Calm::Quiet)),
            (Scenario::CalmBusy, Some(Calm::Busy)),
            (Scenario::CalmLossy, Some(Calm::Lossy)),
        ]);
        if let Some(calm) = calm {
            calm::prepare(plan, calm);
        }
    }

    fn apply_application(&self, plan: &mut Plan) {
        if self.has(Scenario::RequestNames) {
            crate::request_names::prepare(plan);
        }
        if self.has(Scenario::Imports) {
            crate::imports::prepare(plan);
        }
        if self.has(Scenario::Archiving) {
            crate::archiving::prepare(plan);
        }
        if self.has(Scenario::Copying) {
            crate::copying::prepare(plan);
        }
        if self.has(Scenario::Entities) {
            crate::entities::prepare(plan);
        }
        if self.has(Scenario::Jobs)
            || self.has(Scenario::AwkwardJobs)
            || self.has(Scenario::Rollouts)
        {
            crate::jobs::prepare(plan);
        }
        if self.has(Scenario::AwkwardJobs) {
            // A database that goes back needs the log from its beginning.
            plan.awkward_handlers = true;
            plan.retention = Default::default();
        }
        if self.has(Scenario::Rollouts) {
            crate::jobs::rollouts::prepare(plan);
        }
        let databases = self.choose(&[
            (Scenario::Databases, databases::Scenario::Apply),
            (Scenario::Refill, databases::Scenario::Refill),
            (Scenario::Trials, databases::Scenario::Trials),
            (Scenario::TrialWaiting, databases::Scenario::Waiting),
            (Scenario::TrialRules, databases::Scenario::Rules),
            (Scenario::Rebuilds, databases::Scenario::Rebuilds),
            (Scenario::ReadModels, databases::Scenario::ReadModels),
            (Scenario::Skips, databases::Scenario::Skips),
            (Scenario::Deployments, databases::Scenario::Deployments),
        ]);
        if let Some(scenario) = databases {
            databases::prepare(plan, scenario);
        }
        if self.has(Scenario::KafkaGroups) {
            crate::kafka::prepare(plan);
        }
        if self.has(Scenario::KafkaReaders) {
            crate::kafka::readers::prepare(plan);
        }
    }

    fn apply_workload(&self, plan: &mut Plan) {
        if self.has(Scenario::Bank) {
            plan.workload = WorkloadKind::Bank;
        }
        if self.has(Scenario::Histories) {
            plan.workload = WorkloadKind::Histories;
        }
        if self.has(Scenario::Writers) {
            plan.workload = WorkloadKind::Writers;
            plan.services += 6;
        }
        if self.has(Scenario::Answers) {
            plan.workload = WorkloadKind::Answers;
            plan.services += 2;
        }
        if self.has(Scenario::AtomicGroups) {
            plan.groups = true;
        }
    }

    fn apply_scripted_faults(&self, plan: &mut Plan) {
        let strikes_all = self.has(Scenario::SickEverywhere);
        if strikes_all || self.has(Scenario::SickMinority) {
            sick::prepare(plan, sick::Scenario { strikes_all, fault: self.sickness });
        }
        if self.has(Scenario::LostReplicas) {
            story::prepare(plan);
        }
        plan.only_disaster = self.has(Scenario::ForcedRecoveries).then_some(Disaster::Recover);
        let has_disasters = self.has(Scenario::Disasters) || plan.only_disaster.is_some();
        match self.hours {
            Some(hours) => disasters::prepare(plan, Pace::Hours(hours)),
            None if has_disasters => disasters::prepare(plan, Pace::Seconds),
            None => {}
        }
    }

    /// Reads one item of the list.
    fn set(&mut self, item: &str) -> Result<(), String> {
        let Some((name, value)) = item.split_once('=') else {
            let scenario =
                Scenario::named(item).ok_or(format!("no scenario is called {item:?}"))?;
            return self.select(scenario);
        };
        match name {
            "case" => self.case = Some(value_named("case", value)?),
            "sickness" => self.sickness = Some(value_named("sickness", value)?),
            "with" => {
                for fault in value.split('+') {
                    self.with.extend([fault_and_number(fault)?]);
                }
            }
            "without" => {
                for fault in value.split('+') {
                    self.without.insert(fault_named(fault)?);
                }
            }
            "skip" => {
                self.skip = value.split('+').map(fault_and_number).collect::<Result<_, _>>()?
            }
            _ => self.set_number(name, value)?,
        }
        Ok(())
    }

    fn set_number(&mut self, name: &str, value: &str) -> Result<(), String> {
        let number = NUMBERS.iter().find(|number| number.name == name);
        let number = number.ok_or(format!("no setting is called {name:?}"))?;
        (number.write)(self, value.parse().map_err(|error| format!("{name}={value}: {error}"))?);
        Ok(())
    }

    fn select(&mut self, scenario: Scenario) -> Result<(), String> {
        let is_rival =
            |other: &&Scenario| **other != scenario && other.family() == scenario.family();
        if let Some(rival) = self.scenarios.iter().find(is_rival) {
            return Err(format!("{} and {} exclude each other", rival.name(), scenario.name()));
        }
        self.scenarios.insert(scenario);
        Ok(())
    }
}

impl fmt::Display for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts: Vec<String> = self.scenarios.iter().map(|it| it.name().to_owned()).collect();
        for Number { name, read, .. } in NUMBERS {
            parts.extend(read(self).map(|number| format!("{name}={number}")));
        }
        let sickness = self.sickness.and_then(|fault| fault.to_possible_value());
        parts.extend(sickness.map(|value| format!("sickness={}", value.get_name())));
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
        for item in text.split(',').filter(|item| !item.is_empty()) {
            overrides.set(item).map_err(|error| format!("{error}; see `waltz-sim --list`"))?;
        }
        Ok(overrides)
    }
}

fn value_named<T: ValueEnum>(kind: &str, name: &str) -> Result<T, String> {
    T::from_str(name, false).map_err(|_| format!("no {kind} is called {name:?}"))
}

fn fault_named(name: &str) -> Result<FaultKind, String> {
    FaultKind::named(name).ok_or(format!("no fault is called {name:?}"))
}

/// Parses a fault with a number, such as `kill.2`.
fn fault_and_number(text: &str) -> Result<(FaultKind, u32), String> {
    let (name, number) = text.split_once('.').ok_or(format!("write {text:?} as FAULT.NUMBER"))?;
    Ok((fault_named(name)?, number.parse().map_err(|error| format!("{text}: {error}"))?))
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
        for Number { name, .. } in NUMBERS {
            let text = format!("{name}=5");
            assert_eq!(text.parse::<Overrides>().map(|parsed| parsed.to_string()), Ok(text));
        }
    }

    #[test]
    fn every_scenario_survives_being_written_and_changes_the_run() {
        for scenario in Scenario::ALL {
            let overrides: Overrides = scenario.name().parse().unwrap();
            assert_eq!(overrides.scenarios, [*scenario].into());
            assert_eq!(overrides.to_string(), scenario.name());
            let mut plans = (0..200).map(|seed| crate::Request::new(seed).plan());
            let changes_a_plan = plans.any(|plan| plan.clone().with(&overrides) != plan);
            assert!(changes_a_plan || overrides.focus().is_some(), "{scenario:?} has no effect");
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
    fn what_is_unknown_is_refused() {
        for text in [
            "nodes",
            "nodes=x",
            "colour=3",
            "rain",
            "databases=1",
            "trials,rebuilds",
            "sickness=rain",
            "case=rain",
            "without=rain",
            "skip=kill",
            "skip=rain.1",
        ] {
            assert!(text.parse::<Overrides>().is_err(), "{text}");
        }
    }
}

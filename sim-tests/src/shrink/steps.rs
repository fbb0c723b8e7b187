//! The steps that make a run smaller.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, iter};

use crate::plan::{FaultKind, Overrides, Plan};
use crate::run::Request;

/// The length of the fault phase is shortened in multiples of this.
const STORM_UNIT_MS: u32 = 500;

/// The smaller clusters that are tried, as their numbers of nodes and replicas.
const CLUSTERS: [(u32, u32); 5] = [(1, 1), (3, 1), (3, 3), (5, 3), (5, 5)];

/// One thing to leave out of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Removes these kinds of fault.
    Without(BTreeSet<FaultKind>),
    /// Uses a smaller cluster.
    Cluster {
        /// The new number of nodes.
        nodes: u32,
        /// The new number of replicas.
        replicas: u32,
    },
    /// Lowers a count to this number.
    Lower(Count, u32),
    /// Leaves out these occurrences of a fault, counted from 0.
    Skip(FaultKind, BTreeSet<u32>),
}

/// A number of a plan that can be lowered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Count {
    /// The number of partitions.
    Partitions,
    /// The number of application instances.
    Services,
    /// The operations in flight in each instance.
    Workers,
    /// The operations in all.
    Operations,
    /// The length of the fault phase, in milliseconds.
    StormMs,
}

impl Step {
    /// Lists the steps that make this run smaller, the largest of each kind first. `struck` says how often each fault
    /// has occurred in it.
    pub(super) fn all(request: &Request, struck: &BTreeMap<FaultKind, u32>) -> Vec<Self> {
        let plan = request.plan();
        let clusters =
            CLUSTERS.into_iter().filter(|(_, replicas)| *replicas <= plan.shape.replicas);
        let candidates = (fewer_faults(&plan))
            .chain(clusters.map(|(nodes, replicas)| Self::Cluster { nodes, replicas }))
            .chain(lower_counts(&plan))
            .chain(fewer_occurrences(&plan, struck));
        let mut steps = Vec::new();
        for step in candidates {
            // A scenario may ignore a number or add to it. A step can then even enlarge the run, and shrinking would
            // go in circles.
            if size(&step.apply(request).plan()) < size(&plan) && !steps.contains(&step) {
                steps.push(step);
            }
        }
        steps
    }

    pub(super) fn apply(&self, request: &Request) -> Request {
        let mut overrides = request.overrides.clone();
        match self {
            Self::Without(faults) if request.plan().faults.keys().eq(faults) => {
                // This means the same as a list of all faults, and keeps the printed command short.
                overrides.faults = Some(0);
                overrides.with.clear();
                overrides.without.clear();
                overrides.skip.clear();
            }
            Self::Without(faults) => overrides.without.extend(faults),
            Self::Cluster { nodes, replicas } => {
                overrides =
                    Overrides { nodes: Some(*nodes), replicas: Some(*replicas), ..overrides };
            }
            Self::Lower(Count::Partitions, number) => overrides.partitions = Some(*number),
            Self::Lower(Count::Services, number) => overrides.services = Some(*number),
            Self::Lower(Count::Workers, number) => overrides.workers = Some(*number),
            Self::Lower(Count::Operations, number) => overrides.operations = Some(*number),
            Self::Lower(Count::StormMs, number) => overrides.storm_ms = Some(*number),
            Self::Skip(fault, times) => overrides.skip.extend(times.iter().map(|it| (*fault, *it))),
        }
        Request { overrides, ..request.clone() }
    }

    /// Whether this step leaves out everything that the other step leaves out.
    pub(super) fn includes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Without(faults), Self::Without(others)) => faults.is_superset(others),
            (Self::Lower(count, number), Self::Lower(other_count, other_number)) => {
                count == other_count && number <= other_number
            }
            (Self::Skip(fault, times), Self::Skip(other_fault, other_times)) => {
                fault == other_fault && times.is_superset(other_times)
            }
            _ => self == other,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Without(faults) => {
                let names: Vec<_> = faults.iter().map(|fault| fault.name()).collect();
                write!(f, "without={}", names.join("+"))
            }
            Self::Cluster { nodes, replicas } => write!(f, "nodes={nodes},replicas={replicas}"),
            Self::Lower(Count::Partitions, number) => write!(f, "partitions={number}"),
            Self::Lower(Count::Services, number) => write!(f, "services={number}"),
            Self::Lower(Count::Workers, number) => write!(f, "workers={number}"),
            Self::Lower(Count::Operations, number) => write!(f, "operations={number}"),
            Self::Lower(Count::StormMs, number) => write!(f, "storm_ms={number}"),
            Self::Skip(fault, times) => {
                let name = fault.name();
                let times: Vec<_> = times.iter().map(|time| format!("{name}.{time}")).collect();
                write!(f, "skip={}", times.join("+"))
            }
        }
    }
}

/// Orders plans by their size. Every step lowers it, so shrinking ends.
fn size(plan: &Plan) -> impl Ord + use<> {
    let cluster = (plan.shape.nodes, plan.shape.replicas, plan.shape.partitions);
    let load = (plan.services, plan.workers, plan.operations);
    (plan.faults.len(), cluster, load, plan.storm, Reverse(plan.skipped.len()))
}

/// Removes all kinds of fault, then each half, then single kinds.
fn fewer_faults(plan: &Plan) -> impl Iterator<Item = Step> {
    let faults: Vec<FaultKind> = plan.faults.keys().copied().collect();
    let (first_half, second_half) = faults.split_at(faults.len() / 2);
    let sets = [&faults[..], first_half, second_half].into_iter().chain(faults.chunks(1));
    Vec::from_iter(sets.map(|set| Step::Without(set.iter().copied().collect()))).into_iter()
}

fn lower_counts(plan: &Plan) -> impl Iterator<Item = Step> {
    let lower = |count, number: u32, unit: u32| {
        less_than(number / unit).map(move |units| Step::Lower(count, units * unit))
    };
    lower(Count::Partitions, plan.shape.partitions, 1)
        .chain(lower(Count::Services, plan.services, 1))
        .chain(lower(Count::Workers, plan.workers as u32, 1))
        .chain(lower(Count::Operations, plan.operations as u32, 1))
        .chain(lower(Count::StormMs, plan.storm.as_millis() as u32, STORM_UNIT_MS))
}

/// Leaves out half of each fault's occurrences, then single ones. Leaving out the last one is [`Step::Without`].
fn fewer_occurrences(plan: &Plan, struck: &BTreeMap<FaultKind, u32>) -> Vec<Step> {
    let mut steps = Vec::new();
    for (fault, times) in struck {
        let is_left = |time: &u32| !plan.skipped.contains(&(*fault, *time));
        let left: Vec<u32> = (0..*times).filter(is_left).collect();
        for size in [left.len() / 2, 1].into_iter().filter(|size| (1..left.len()).contains(size)) {
            let skip = |times: &[u32]| Step::Skip(*fault, times.iter().copied().collect());
            steps.extend(left.chunks(size).map(skip));
        }
    }
    steps
}

/// Returns 1, then half of the number, and then values that halve the remaining gap to it.
fn less_than(number: u32) -> impl Iterator<Item = u32> {
    let gaps = iter::successors(Some(number / 2), |gap| Some(gap / 2)).take_while(|gap| *gap > 0);
    let mut smaller: Vec<u32> = iter::once(1).chain(gaps.map(|gap| number - gap)).collect();
    smaller.retain(|smaller| *smaller < number);
    smaller.dedup();
    smaller.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_halved() {
        assert_eq!(less_than(100).collect::<Vec<_>>(), [1, 50, 75, 88, 94, 97, 99]);
        assert_eq!(less_than(3).collect::<Vec<_>>(), [1, 2]);
        assert_eq!(less_than(1).count(), 0);
    }

    /// `writers` adds six instances to the number that is set.
    #[test]
    fn no_step_enlarges_a_scenario_that_adds_to_a_count() {
        let overrides = "writers,services=1".parse().unwrap();
        let request = Request { overrides, ..Request::new(1) };
        let steps = Step::all(&request, &BTreeMap::new());
        assert!(!steps.is_empty());
        for step in steps {
            assert_eq!(step.apply(&request).plan().services, 7, "{step}");
        }
    }
}

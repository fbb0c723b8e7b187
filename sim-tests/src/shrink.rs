//! Minimizes a failing run: removes faults, nodes, clients and operations as long as it fails in the same way.
//!
//! Each removal changes all later events, so each candidate is tried with several random schedules (`luck`).

use std::collections::BTreeMap;
use std::fmt::Write;
use std::iter;

use crate::plan::{FaultKind, Overrides, Plan};
use crate::run::{Outcome, Request, run};

/// How often a smaller run may fail to fail.
const TRIES: u32 = 12;

/// A run that fails, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failing {
    /// The run.
    pub request: Request,
    /// What it broke first.
    pub violation: String,
    /// How often each fault struck, those that were left out included.
    pub struck: BTreeMap<FaultKind, u32>,
}

/// Makes a run smaller until nothing more can go; `None` if it does not fail. `tell` hears of each
/// step.
pub fn shrink(request: Request, tell: impl FnMut(&Failing)) -> Option<Failing> {
    shrink_with(request, |request| run(request.clone()), tell)
}

fn shrink_with(
    request: Request,
    run: impl Fn(&Request) -> Outcome,
    mut tell: impl FnMut(&Failing),
) -> Option<Failing> {
    let Outcome { violations, struck, .. } = run(&request);
    let mut smallest = Failing { request, violation: violations.into_iter().next()?, struck };
    while let Some(smaller) = smaller(&smallest, &run) {
        smallest = smaller;
        tell(&smallest);
    }
    Some(smallest)
}

/// The first of the smaller runs that fails in the same way.
fn smaller(failing: &Failing, run: &impl Fn(&Request) -> Outcome) -> Option<Failing> {
    let kind = kind(&failing.violation);
    for overrides in candidates(failing) {
        for luck in 0..TRIES {
            // The first try keeps its luck.
            let luck = if luck == 0 { overrides.luck } else { Some(luck) };
            let overrides = Overrides { luck, ..overrides.clone() };
            let request = Request { overrides, ..failing.request.clone() };
            let Outcome { violations, struck, .. } = run(&request);
            if let Some(violation) = violations.into_iter().find(|found| self::kind(found) == kind)
            {
                return Some(Failing { request, violation, struck });
            }
        }
    }
    None
}

/// The part of a violation that says which promise it breaks.
fn kind(violation: &str) -> &str {
    violation.split_once(':').map_or(violation, |(kind, _)| kind)
}

/// What could be left out, the most first.
fn candidates(Failing { request, struck, .. }: &Failing) -> Vec<Overrides> {
    let plan = request.plan();
    let mut candidates = Vec::new();
    let mut change = |change: &dyn Fn(&mut Overrides)| {
        let mut overrides = request.overrides.clone();
        change(&mut overrides);
        // Only what makes a difference makes progress.
        if request.plan() != (Request { overrides: overrides.clone(), ..request.clone() }).plan() {
            candidates.push(overrides);
        }
    };
    let faults: Vec<FaultKind> = plan.faults.keys().copied().collect();
    change(&|overrides| overrides.without.extend(&faults));
    let (one, other) = faults.split_at(faults.len() / 2);
    change(&|overrides| overrides.without.extend(one));
    change(&|overrides| overrides.without.extend(other));
    for fault in &faults {
        change(&|overrides| *overrides = overrides.clone().without(*fault));
    }
    for (nodes, replicas) in [(1, 1), (3, 1), (3, 3), (5, 3), (5, 5)] {
        let is_smaller =
            nodes < plan.shape.nodes || nodes == plan.shape.nodes && replicas < plan.shape.replicas;
        if is_smaller && replicas <= plan.shape.replicas {
            change(&|overrides| {
                overrides.nodes = Some(nodes);
                overrides.replicas = Some(replicas);
            });
        }
    }
    for number in less_than(plan.shape.partitions) {
        change(&|overrides| overrides.partitions = Some(number));
    }
    for number in less_than(plan.services) {
        change(&|overrides| overrides.services = Some(number));
    }
    for number in less_than(plan.workers as u32) {
        change(&|overrides| overrides.workers = Some(number));
    }
    for number in less_than(plan.operations as u32) {
        change(&|overrides| overrides.operations = Some(number));
    }
    for number in less_than(plan.storm.as_millis() as u32 / 500) {
        change(&|overrides| overrides.storm_ms = Some(number * 500));
    }
    for (fault, times) in struck {
        let left = |time: &u32| !plan.skipped.contains(&(*fault, *time));
        let left: Vec<u32> = (0..*times).filter(left).collect();
        // Half of them, then single ones. Without the last one there would be no such fault.
        for size in [left.len() / 2, 1].into_iter().filter(|size| (1..left.len()).contains(size)) {
            for times in left.chunks(size) {
                let times = times.iter().map(|time| (*fault, *time));
                change(&|overrides| overrides.skip.extend(times.clone()));
            }
        }
    }
    candidates
}

/// One; then half of the number, and ever closer to it: each time half of what was taken away before.
fn less_than(number: u32) -> impl Iterator<Item = u32> {
    let gaps = iter::successors(Some(number / 2), |gap| Some(gap / 2)).take_while(|gap| *gap > 0);
    let mut smaller: Vec<u32> = iter::once(1).chain(gaps.map(|gap| number - gap)).collect();
    smaller.retain(|smaller| *smaller < number);
    smaller.dedup();
    smaller.into_iter()
}

/// A failing run as a test that can be pasted into `tests/seeds/scenarios.rs`.
pub fn test_of(failing: &Failing) -> String {
    let Failing { request, violation, .. } = failing;
    let Plan { workload, shape, .. } = request.plan();
    let mut test = String::new();
    // Writing to a string can't fail.
    let _ = write!(
        test,
        "/// {workload:?} on {} nodes, {} replicas: {violation}\n\
         #[test]\n\
         fn seed_{}_keeps_every_promise() {{\n    \
             let overrides = {:?}.parse().expect(\"they are valid\");\n    \
             let request = Request {{ overrides, ..Request::new({}) }};\n    \
             assert_eq!(run(request).violations, [\"\"; 0]);\n\
         }}\n",
        shape.nodes,
        shape.replicas,
        request.seed,
        request.overrides.to_string(),
        request.seed,
    );
    test
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run that fails as long as a certain fault strikes a certain time and there is enough to do.
    fn fails(request: &Request) -> Outcome {
        let plan = request.plan();
        let strikes = plan.faults.contains_key(&FaultKind::Power)
            && !plan.skipped.contains(&(FaultKind::Power, 3));
        let violations = match strikes && plan.operations >= 7 {
            true => vec!["promise 2: lost".to_owned()],
            false => Vec::new(),
        };
        let struck = plan.faults.keys().map(|fault| (*fault, 5)).collect();
        Outcome { violations, struck, ..Outcome::default() }
    }

    #[test]
    fn all_but_the_cause_is_left_out() {
        let seed = (0..).find(|seed| {
            let plan = Request::new(*seed).plan();
            plan.faults.contains_key(&FaultKind::Power) && plan.shape.nodes == 7
        });
        let seed = seed.expect("some seed loses power");
        let mut steps = 0;
        let found = shrink_with(Request::new(seed), fails, |_| steps += 1);
        let plan = found.expect("it fails").request.plan();
        assert_eq!(plan.faults.keys().collect::<Vec<_>>(), [&FaultKind::Power]);
        let skipped = [0, 1, 2, 4].map(|time| (FaultKind::Power, time));
        assert_eq!(plan.skipped, skipped.into());
        assert_eq!((plan.operations, plan.services, plan.workers), (7, 1, 1));
        assert_eq!((plan.shape.nodes, plan.shape.partitions), (1, 1));
        assert!(steps > 5);
    }

    #[test]
    fn counts_are_halved() {
        assert_eq!(less_than(100).collect::<Vec<_>>(), [1, 50, 75, 88, 94, 97, 99]);
        assert_eq!(less_than(3).collect::<Vec<_>>(), [1, 2]);
        assert_eq!(less_than(1).count(), 0);
    }

    #[test]
    fn what_does_not_fail_is_not_shrunk() {
        assert_eq!(shrink_with(Request::new(1), |_| Outcome::default(), |_| ()), None);
    }

    #[test]
    fn a_failing_run_is_printed_as_a_test() {
        let overrides = Overrides { nodes: Some(3), ..Overrides::default() };
        let request = Request { overrides, ..Request::new(5) };
        let violation = "promise 2: lost".to_owned();
        let test = test_of(&Failing { request, violation, struck: BTreeMap::new() });
        assert!(test.contains("fn seed_5_keeps_every_promise() {"), "{test}");
        assert!(test.contains("let overrides = \"nodes=3\".parse()"), "{test}");
    }
}

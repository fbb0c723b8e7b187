//! Minimizes a failing run: removes faults, nodes, clients and operations as long as it fails in the same way.
//!
//! Each removal changes all later events, so each step is tried with several random schedules (`luck`). These attempts
//! have a fixed order. They run on all cores, but the first one in that order that fails is always the one that counts,
//! so the result does not depend on the number of cores.
//!
//! A step is rejected if none of its attempts fails. It will most likely be rejected again after the next removal, so
//! it is set aside until no other step is left, together with every step that removes even more.

mod steps;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::iter;

pub use steps::{Count, Step};

use crate::plan::{FaultKind, Plan};
use crate::run::{Outcome, Request, run};
use crate::sweep::{cores, sweep_on};

/// With how many schedules each step is tried.
const ATTEMPTS: usize = 12;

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

/// What [`shrink`] reports while it works.
#[derive(Debug, Clone, Copy)]
pub enum Progress<'a> {
    /// The smallest failing run so far, beginning with the original run. The sequence of these is deterministic.
    Smallest(&'a Failing),
    /// One attempt at this step has ended. The number and the order of these depend on the cores.
    Attempted(&'a Step),
}

/// Makes a run smaller until no step is left that keeps it failing. Returns `None` if the run does not fail.
pub fn shrink(request: Request, report: impl Fn(Progress<'_>) + Sync) -> Option<Failing> {
    let run = |request: &Request| run(request.clone());
    Shrinker { run: &run, report: &report, threads: cores() }.shrink(request)
}

/// Tests replace the simulator and the number of threads.
struct Shrinker<'a> {
    run: &'a (dyn Fn(&Request) -> Outcome + Sync),
    report: &'a (dyn Fn(Progress<'_>) + Sync),
    threads: usize,
}

impl Shrinker<'_> {
    fn shrink(&self, request: Request) -> Option<Failing> {
        let Outcome { violations, struck, .. } = (self.run)(&request);
        let mut smallest = Failing { request, violation: violations.into_iter().next()?, struck };
        (self.report)(Progress::Smallest(&smallest));
        let mut rejected: Vec<Step> = Vec::new();
        let mut has_shrunk = false;
        loop {
            let mut steps = Step::all(&smallest.request, &smallest.struck);
            steps.retain(|step| !rejected.iter().any(|rejected| step.includes(rejected)));
            match self.first_failing(&smallest, &steps) {
                Some((index, smaller)) => {
                    rejected.extend(steps.drain(..index));
                    smallest = smaller;
                    has_shrunk = true;
                    (self.report)(Progress::Smallest(&smallest));
                }
                // The steps that were set aside were rejected for a larger run, so they get another chance.
                None if has_shrunk => {
                    rejected = steps;
                    has_shrunk = false;
                }
                None => return Some(smallest),
            }
        }
    }

    /// Returns the index of the first step after which the run can still fail in the same way, and that run.
    fn first_failing(&self, failing: &Failing, steps: &[Step]) -> Option<(usize, Failing)> {
        // The first attempt keeps the schedule of the failing run.
        let kept = failing.request.overrides.luck;
        let others = (1..).map(Some).filter(|luck| *luck != kept);
        let lucks: Vec<_> = iter::once(kept).chain(others).take(ATTEMPTS).collect();
        let attempt = |number: u64| {
            let index = number as usize / ATTEMPTS;
            let mut request = steps[index].apply(&failing.request);
            request.overrides.luck = lucks[number as usize % ATTEMPTS];
            let Outcome { violations, struck, .. } = (self.run)(&request);
            (self.report)(Progress::Attempted(&steps[index]));
            let is_alike = |violation: &String| kind(violation) == kind(&failing.violation);
            let violation = violations.into_iter().find(is_alike)?;
            Some((index, Failing { request, violation, struck }))
        };
        let numbers = 0..(steps.len() * ATTEMPTS) as u64;
        sweep_on(self.threads, numbers, attempt, Option::is_some).into_values().flatten().next()
    }
}

/// The part of a violation that says which promise it breaks.
fn kind(violation: &str) -> &str {
    violation.split_once(':').map_or(violation, |(kind, _)| kind)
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
    use std::sync::{Condvar, Mutex};
    use std::time::Duration;

    use super::*;
    use crate::plan::Overrides;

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

    /// A run with seven nodes that lose power.
    fn large_request() -> Request {
        let is_large =
            |plan: Plan| plan.faults.contains_key(&FaultKind::Power) && plan.shape.nodes == 7;
        (0..)
            .map(Request::new)
            .find(|request| is_large(request.plan()))
            .expect("some seed has both")
    }

    /// Shrinks the large run, and returns each smallest run that was reported on the way.
    fn path(threads: usize, run: impl Fn(&Request) -> Outcome + Sync) -> Vec<Request> {
        let path = Mutex::new(Vec::new());
        let report = |progress: Progress<'_>| {
            if let Progress::Smallest(failing) = progress {
                path.lock().unwrap().push(failing.request.clone());
            }
        };
        let smallest = Shrinker { run: &run, report: &report, threads }.shrink(large_request());
        let path = path.into_inner().unwrap();
        assert_eq!(path.last(), smallest.as_ref().map(|failing| &failing.request));
        path
    }

    #[test]
    fn all_but_the_cause_is_left_out() {
        let path = path(1, fails);
        assert_eq!(path[0], large_request());
        let plan = path.last().unwrap().plan();
        assert_eq!(plan.faults.keys().collect::<Vec<_>>(), [&FaultKind::Power]);
        let skipped = [0, 1, 2, 4].map(|time| (FaultKind::Power, time));
        assert_eq!(plan.skipped, skipped.into());
        assert_eq!((plan.operations, plan.services, plan.workers), (7, 1, 1));
        assert_eq!((plan.shape.nodes, plan.shape.partitions), (1, 1));
    }

    #[test]
    fn the_result_does_not_depend_on_the_number_of_threads() {
        // As in real runs, only some schedules show the bug.
        let sometimes = |request: &Request| {
            let text = request.overrides.to_string();
            let is_lucky = crc32c::crc32c(text.as_bytes()).is_multiple_of(3);
            if is_lucky { fails(request) } else { Outcome::default() }
        };
        let alone = path(1, sometimes);
        assert!(alone.iter().any(|request| request.overrides.luck.is_some()), "{alone:?}");
        for threads in [2, 7] {
            assert_eq!(path(threads, sometimes), alone, "{threads} threads");
        }
    }

    #[test]
    fn an_earlier_attempt_counts_although_a_later_one_fails_sooner() {
        let request = large_request();
        let violation = fails(&request).violations.remove(0);
        let failing = Failing { request, violation, struck: BTreeMap::new() };
        // The first attempt ends only after the second has, which also needs them to run at the same time.
        let has_ended = Mutex::new(false);
        let ended = Condvar::new();
        let run = |request: &Request| {
            if request.overrides.luck.is_none() {
                let timeout = Duration::from_secs(60);
                let waited =
                    ended.wait_timeout_while(has_ended.lock().unwrap(), timeout, |it| !*it);
                assert!(!waited.unwrap().1.timed_out(), "no other attempt has run meanwhile");
            }
            fails(request)
        };
        let report = |_: Progress<'_>| {
            *has_ended.lock().unwrap() = true;
            ended.notify_all();
        };
        let shrinker = Shrinker { run: &run, report: &report, threads: 2 };
        let found = shrinker.first_failing(&failing, &[Step::Lower(Count::Operations, 7)]);
        assert_eq!(found.expect("it fails").1.request.overrides.luck, None);
    }

    #[test]
    fn a_rejected_step_waits_until_no_other_step_is_left() {
        let without_power = Step::Without([FaultKind::Power].into());
        let attempts = Mutex::new(0);
        let report = |progress: Progress<'_>| {
            if matches!(progress, Progress::Attempted(step) if *step == without_power) {
                *attempts.lock().unwrap() += 1;
            }
        };
        Shrinker { run: &fails, report: &report, threads: 1 }.shrink(large_request());
        // It is tried on the way, and once more on the smallest run.
        assert_eq!(attempts.into_inner().unwrap(), 2 * ATTEMPTS);
    }

    #[test]
    fn a_rejected_step_is_taken_once_a_later_step_has_made_it_possible() {
        let needs_nodes_for_its_load = |request: &Request| {
            let plan = request.plan();
            let is_too_small = plan.shape.nodes < 7 && plan.operations > 7;
            if is_too_small { Outcome::default() } else { fails(request) }
        };
        let smallest = path(1, needs_nodes_for_its_load).pop().unwrap();
        assert_eq!(smallest.plan().shape.nodes, 1);
    }

    #[test]
    fn what_does_not_fail_is_not_shrunk() {
        assert_eq!(path(1, |_| Outcome::default()), []);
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

//! Orders of inputs that the model's driver never produces, because it polls after each batch of records.

use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::record::Records;
use waltz_protocol::time::{Time, WallTime};
use waltz_workers::queue::checkpoint::Checkpoint;
use waltz_workers::queue::definitions::{Definition, Definitions, Selection};
use waltz_workers::queue::format::{MemberId, Name, Step};
use waltz_workers::results::Outcome;
use waltz_workers::{
    AttemptInput, Config, Effect, FeedPosition, Input, Io, PartitionInput, Policy, Reply, Request,
    Surroundings, WorkerMachine,
};

use crate::log::{Log, WORKER};

const PARTITION: PartitionId = PartitionId(0);
const SECOND: Duration = Duration::from_secs(1);

fn step(machine: &mut WorkerMachine, input: Input<'_>) -> Vec<Effect> {
    let mut effects = Vec::new();
    machine.step(Time::ZERO, input, &mut effects);
    effects
}

fn commit(machine: &mut WorkerMachine, log: &mut Log, request: &Request) {
    let before = log.end();
    log.commit(&request.draft, WallTime(1));
    step(
        machine,
        Input::Partition(PARTITION, PartitionInput::Fed(Records::of_verified(&log.feed(before)))),
    );
}

fn poll(machine: &mut WorkerMachine) -> Vec<Effect> {
    let applied = Some(TransactionId(9).mark());
    let application = FeedPosition { applied, ..FeedPosition::default() };
    let surroundings =
        Surroundings { wall_time: WallTime(1), application, log_partitions: 1, workers: 1 };
    step(machine, Input::Partition(PARTITION, PartitionInput::Poll(surroundings)))
}

/// Lets a member join and take a job, and commits the records that `records_for` makes from its id and the log's end.
/// Then checks that the member no longer accepts the job's result.
fn assert_job_is_lost_after(records_for: impl FnOnce(&Name, MemberId, Mark) -> Vec<Request>) {
    let name = Name::new(WORKER);
    let definition = Definition {
        selection: Selection { events: vec!["order".to_owned()], key: None },
        version: 0,
    };
    let mut machine = WorkerMachine::new(Config {
        definition: definition.clone(),
        lease: SECOND,
        hold_interval: SECOND,
        has_remote_handlers: false,
        has_database: false,
        planted: Planted::NONE,
    });
    let mut log = Log::new(PARTITION);
    let empty = Checkpoint::empty(Definitions::new(definition), Mark::NONE, Mark::NONE);
    let queue = Box::new(log.replay(&name, empty, Planted::NONE));
    step(&mut machine, Input::Partition(PARTITION, PartitionInput::Mounted));
    step(&mut machine, Input::Partition(PARTITION, PartitionInput::Loaded { queue, seed: 1 }));
    step(&mut machine, Input::CallerWaits);
    let Effect::Io(Io::Append(_, join)) = poll(&mut machine).remove(0) else { panic!("no join") };
    commit(&mut machine, &mut log, &join.request);
    commit(&mut machine, &mut log, &Request::new("").event("order"));

    let policy = Policy {
        attempts: 1,
        backoff: SECOND,
        max_backoff: SECOND,
        timeout: SECOND,
        hands_out_exhausted: false,
    };
    let Some(Effect::Reply(Reply::Taken { attempt, .. })) =
        step(&mut machine, Input::Take(policy)).pop()
    else {
        panic!("no job")
    };
    let member = *machine.queue(PARTITION).unwrap().roster.members.keys().next().unwrap();
    for record in records_for(&name, member, log.end()) {
        commit(&mut machine, &mut log, &record);
    }
    poll(&mut machine);

    let finish = AttemptInput::Finish(Outcome::Done(Box::default()));
    let effects = step(&mut machine, Input::Attempt(attempt, finish));
    assert!(!effects.iter().any(|it| matches!(it, Effect::Reply(Reply::Accepted))), "{effects:?}");
}

#[test]
fn a_member_that_joins_and_is_evicted_between_two_polls_loses_its_job() {
    assert_job_is_lost_after(|name, member, call| {
        vec![name.progress(None, vec![Step::Evict { member, call }])]
    });
}

/// A tool that appends a member's old records again can cause this.
#[test]
fn a_member_whose_slots_are_handed_over_in_its_name_loses_its_job() {
    assert_job_is_lost_after(|name, member, _| {
        let mut records = Vec::new();
        for other in 1..16 {
            records.push(name.progress(Some(MemberId(other)), vec![Step::Join]));
        }
        records.push(name.progress(Some(member), vec![Step::HandOver(u64::MAX)]));
        records
    });
}

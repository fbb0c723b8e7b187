//! The inputs and effects of a [`WorkerMachine`](crate::WorkerMachine).

use std::sync::Arc;
use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::record::Records;
use waltz_protocol::time::{Time, WallTime};

use crate::config::Policy;
use crate::queue::checkpoint::Checkpoint;
use crate::queue::definitions::{Definition, Definitions};
use crate::queue::{Queue, Scan};
use crate::record::{Append, AppendOutcome, Record, Unreadable};
use crate::results::{AttemptError, Discard, Outcome, Verdict};

/// Identifies an attempt within its partition.
pub(crate) type Ticket = u64;

/// Identifies an attempt. A machine never uses an id twice, even if it loads the partition again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AttemptId {
    pub partition: PartitionId,
    pub(crate) ticket: Ticket,
}

/// Identifies an append in flight within its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlightId(pub(crate) u64);

/// Tells concurrent calls that close the worker apart. The driver chooses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CloseId(pub u64);

#[derive(Debug)]
pub enum Input<'a> {
    Partition(PartitionId, PartitionInput<'a>),
    /// Inputs for an attempt that has ended are harmless.
    Attempt(AttemptId, AttemptInput),
    /// A caller asks for a job. The reply is [`Reply::Taken`], and there is none if no job can start.
    Take(Policy),
    /// A caller that got no job begins to wait for [`Effect::JobReady`].
    CallerWaits,
    /// Such a caller no longer waits.
    CallerLeft,
    /// Whether a job of any of the client's workers runs in isolation.
    Isolation(bool),
    /// The driver has discarded a handler's result without passing it on.
    Discarded {
        partition: PartitionId,
        job: TransactionId,
        why: Discard,
    },
    /// Stops handing out jobs. Each member leaves its roster once its attempts have ended.
    Stop,
    /// Like [`Self::Stop`], for a caller that waits. After `timeout` the running jobs are given up. The reply is
    /// [`Reply::Sleep`] or [`Reply::Closed`].
    Close {
        call: CloseId,
        timeout: Option<Duration>,
    },
    /// Continues a close after its sleep, or when the last partition is unmounted. It has the same replies.
    PollClose {
        call: CloseId,
        /// Whether the client is closed, so that nothing can be committed any more.
        is_client_closed: bool,
        /// When a close of any of the client's workers last ended with `has_leave_timed_out`.
        leave_timed_out_at: Option<Time>,
    },
}

/// What the driver of one partition supplies. A partition is mounted, is loaded and unloaded any number of times, and is
/// then unmounted. All inputs from `Fed` on need a loaded partition.
#[derive(Debug)]
pub enum PartitionInput<'a> {
    Mounted,
    /// Whether the server of a partition that is not loaded yet has answered.
    Probed {
        is_available: bool,
    },
    /// The state was read from the log. The seed must differ between all members that a partition ever has.
    Loaded {
        queue: Box<Queue>,
        seed: u64,
    },
    /// Drops the state. The driver cancels the partition's I/O, and forgets its attempts.
    Unloaded,
    Unmounted,
    /// Consecutive records, with no gap after the queue's mark. The reply may be [`Reply::Unreadable`].
    Fed(Records<'a>),
    /// The worker's control records after the queue's mark. The reply may be [`Reply::Unreadable`].
    ControlPage(Page),
    /// The result of [`Queue::next_scan`].
    EventPage(Page),
    /// Whether the memory budget that the worker shares with others is used up.
    Memory {
        is_short: bool,
    },
    /// Starts all I/O that is due. No other input starts any, so the results of many handlers share one append. The
    /// driver polls after each batch of the partition's other inputs, and after an [`Effect::Wake`]. The reply is
    /// [`Reply::Sleep`] or [`Reply::Left`].
    Poll(Surroundings),
    Done(IoOutcome),
}

/// All records up to a mark that match a search.
#[derive(Debug)]
pub struct Page {
    pub records: Vec<Record>,
    pub upto: Mark,
}

/// What the driver knows when it polls a partition.
#[derive(Debug, Clone, Copy)]
pub struct Surroundings {
    pub wall_time: WallTime,
    pub application: FeedPosition,
    /// How many partitions the log has, whether or not this client mounts them.
    pub log_partitions: u32,
    /// How many of the client's workers run in this partition.
    pub workers: usize,
}

/// How far the application has applied a partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct FeedPosition {
    /// `None` while the application has not mounted the partition.
    pub applied: Option<Mark>,
    /// How often its database was found to have lost transactions.
    pub rewinds: u64,
    /// Whether its database currently lacks some of what was applied.
    pub is_behind: bool,
}

#[derive(Debug)]
pub enum AttemptInput {
    /// The answer to [`Start::Fetch`]. The reply is [`Reply::Taken`], unless the attempt ends without a handler.
    Fetched(Record),
    /// The handler can't start, because another job runs in isolation.
    Excluded,
    /// Asks to start the handler. The reply is [`Reply::Begun`] or [`Reply::Wait`], or none if the job is lost.
    Begin(FeedPosition),
    /// Ends the attempt. The reply is [`Reply::Accepted`], or none if the job is lost.
    Finish(Outcome),
    /// Ends the attempt without counting it.
    PutBack,
    /// An execution of the job's final decision begins. Like a handler, it counts as stuck after its deadline.
    DecisionStarted {
        job: TransactionId,
        deadline: Time,
    },
    DecisionEnded,
    /// Ends the submission of a result. The reply is [`Reply::Accepted`], or none if the attempt was given up.
    Submitted(Verdict),
}

#[derive(Debug)]
pub enum Effect {
    /// The answer to this step's input. A step has at most one.
    Reply(Reply),
    /// I/O in the partition that this step has polled.
    Io(Io),
    /// The partition should be polled now.
    Wake(PartitionId),
    /// A job or its caller waits until the application has applied this mark, so the application's feed must not rest.
    Hurry(PartitionId, Mark),
    /// A waiting caller should ask for a job again.
    JobReady,
    /// The attempt may repeat its [`AttemptInput::Begin`], or submit its result.
    Proceed(AttemptId),
    /// Tells the attempt's caller how it has ended. `Ok` means that its outcome is committed, and that the application
    /// has applied it. Only the first answer after a [`Reply::Accepted`] or [`Reply::Wait`] is meant for the caller.
    Answer(AttemptId, Result<(), AttemptError>),
    /// The attempt no longer holds its job, so a job that has to run in isolation need not wait for it.
    Released(AttemptId),
    Report(PartitionId, Report),
}

#[derive(Debug)]
pub enum Reply {
    Taken {
        attempt: AttemptId,
        job: TransactionId,
        start: Start,
    },
    /// The handler may start. The application has applied this mark.
    Begun(Mark),
    /// [`Effect::Proceed`] or [`Effect::Answer`] follows in a later step.
    Wait,
    /// [`Effect::Answer`] follows, possibly in this step. A submitted result may get [`Effect::Proceed`] instead.
    Accepted,
    /// The queue can't advance beyond this record. The driver unloads the partition.
    Unreadable(Unreadable),
    /// The longest time until the next poll.
    Sleep(Duration),
    /// The stopped worker has left this partition. The driver unloads and unmounts it.
    Left,
    Closed {
        /// False if a job was given up, or a result was discarded or left in doubt.
        is_clean: bool,
        /// Whether the cluster has failed to record in time that the worker has left.
        has_leave_timed_out: bool,
    },
}

/// What a caller has to do with the attempt that it has taken.
#[derive(Debug)]
pub enum Start {
    /// Read the job's transaction, which is not in memory.
    Fetch,
    /// Deliver this diverted message, in place of running a handler.
    DeliverLate(Record),
    Run(Assignment),
}

/// A job for a handler.
#[derive(Debug)]
pub struct Assignment {
    pub record: Record,
    /// One more than the number of recorded failures.
    pub number: u32,
    /// How many of the job's results have had a conflict in this process, in a row.
    pub conflicts: u32,
    pub definitions: Arc<Definitions>,
    /// Whether all other attempts of the client have to end before this one begins.
    pub runs_alone: bool,
    pub lacks_key: bool,
    /// If the job's attempts are used up, the reason of its last failure. The handler must not run then.
    pub exhausted: Option<String>,
    /// The log has all finished [parts](crate::parts) of the job up to this mark.
    pub parts_upto: Mark,
}

/// Each of these ends with exactly one [`IoOutcome`], unless its partition is unloaded first.
#[derive(Debug)]
pub enum Io {
    Append(FlightId, Box<Append>),
    /// Ask the application's database for its stored mark.
    CheckDatabase,
    /// Deliver the first of these messages, and as many more as fit.
    Relay {
        to: PartitionId,
        messages: Vec<TransactionId>,
    },
    /// Append a checkpoint's parts and publish it. `partitions` goes into its head.
    WriteCheckpoint {
        checkpoint: Box<Checkpoint>,
        partitions: u32,
    },
    /// Append the current definition again, unless it has changed after `at`.
    ConfirmDefinition {
        definition: Definition,
        at: Mark,
    },
    /// Search for events that this process has no handler for.
    Search(Scan),
    /// Advance the consumers that retain the worker's state and show its backlog. `None` leaves a consumer as it is.
    Hold {
        state: Option<Mark>,
        backlog: Option<Mark>,
    },
}

#[derive(Debug)]
pub enum IoOutcome {
    Appended(FlightId, AppendOutcome),
    Checked(DatabaseCheck),
    /// `relayed` is `None` if the delivery has failed.
    Relayed {
        to: PartitionId,
        relayed: Option<Relayed>,
    },
    /// Also after a failure, because a later poll finds the checkpoint still due.
    Checkpointed,
    /// Also after a failure, for the same reason.
    Confirmed,
    /// `None` if the search has failed.
    Found(Option<Page>),
    Held {
        is_stored: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatabaseCheck {
    /// If the database has lost transactions, the next [`FeedPosition`] says so.
    Done,
    /// The application can't report its stored mark.
    Unsupported,
    Failed,
}

#[derive(Debug, Clone, Copy)]
pub enum Relayed {
    /// The destination has the messages up to this one.
    Upto(TransactionId),
    /// The first message has to be diverted, and then waits under the key `route`.
    Divert { message: TransactionId, route: u64 },
}

/// Something for the application's logs and metrics.
#[derive(Debug)]
pub enum Report {
    AttemptFailed,
    /// The text of an application's error, which the log has only a [reference](crate::queue::reason) to.
    ErrorText {
        job: TransactionId,
        reference: u64,
        text: String,
    },
    /// Something has happened to a job that its handler does not know of.
    Notice {
        job: TransactionId,
        text: String,
    },
    Discarded {
        job: TransactionId,
        why: Discard,
    },
    /// It is repeated for as long as it lasts.
    Problem(Problem),
}

/// A condition that blocks jobs until a person acts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Problem {
    /// The job waits for a process with a newer definition.
    Outdated(TransactionId),
    /// The job has met a change that this process can't read, and waits for a process that can.
    UnreadableChange(TransactionId),
    /// This parked job has the worker's old key, so all jobs with the new key wait for it.
    OldKey(TransactionId),
    /// A timer is overdue because the partition's commit time stands still.
    ClockStuck,
}

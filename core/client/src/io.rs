//! The inputs and effects that pass between the client's state machine and its driver.

use waltz_protocol::id::{CreationId, Mark, NodeId, PartitionId, TransactionId};
use waltz_protocol::net::{Address, ConnectionId};
use waltz_protocol::record::Run;
use waltz_protocol::report::Report;
use waltz_protocol::search::Search;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{Frame, OperatorRequest};

use super::call::{
    Answer, CallId, CallLimits, Conflict, Draft, Ending, Executed, Failure, FeedStart, InDoubt,
    LogFork, Unanswered,
};
use super::config::Partitions;

/// Identifies one period in which the client has selected a partition; it can span many mounts. Inputs for an earlier
/// attachment are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Attachment {
    /// The partition.
    pub partition: PartitionId,
    /// Counts the client's attachments.
    pub number: u64,
}

/// An input to the client's state machine: a network event, a timer, a call, or a result of application code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientInput {
    /// A dialled connection was made.
    Opened {
        /// The connection.
        conn: ConnectionId,
    },
    /// A whole frame came.
    Received {
        /// The connection.
        conn: ConnectionId,
        /// The frame.
        frame: Frame,
    },
    /// A connection ended, or could not be made.
    Closed {
        /// The connection.
        conn: ConnectionId,
        /// Why, for people.
        reason: String,
    },
    /// The time asked for has come.
    Timer,
    /// All inputs at hand were given: send what was held back to be batched.
    EndOfTurn,
    /// Answers [`ClientEffect::Begin`]: where the application's database stands.
    Began {
        /// Which attachment.
        attachment: Attachment,
        /// Where to start, or why that can't be told now.
        start: Result<FeedStart, String>,
    },
    /// Answers [`ClientEffect::Follow`] and [`ClientEffect::FollowFork`].
    Followed {
        /// Which attachment.
        attachment: Attachment,
        /// Whether the application has taken it in, or why that can't be now.
        result: Result<(), String>,
    },
    /// Answers [`ClientEffect::Apply`].
    Applied {
        /// Which attachment.
        attachment: Attachment,
        /// What is applied now.
        mark: Mark,
        /// Why the transaction after the mark was not applied, if it was given.
        failure: Option<NotApplied>,
    },
    /// Answers [`ClientEffect::Execute`].
    Executed {
        /// Which context.
        call: CallId,
        /// Its partition.
        partition: PartitionId,
        /// What came of it.
        result: Executed,
    },
    /// Run a context until it commits; ended by [`ClientEffect::End`] or an applied commit.
    Submit {
        /// Names it.
        call: CallId,
        /// Where to append.
        partition: PartitionId,
        /// Its bounds.
        patience: CallLimits,
    },
    /// Append once; ended like a context.
    Append {
        /// Names it.
        call: CallId,
        /// Where to append.
        partition: PartitionId,
        /// What.
        draft: Draft,
        /// The mark it was computed at; none: where the client's feed started.
        at: Option<Mark>,
        /// Its bounds; it is never tried again.
        patience: CallLimits,
    },
    /// The application no longer wants a context or an append: what was not sent ends as
    /// cancelled, what was in doubt. One that has ended is not known any more.
    Cancel {
        /// Which.
        call: CallId,
        /// Its partition.
        partition: PartitionId,
    },
    /// Wait until everything called before is decided and what is committed is applied.
    Flush {
        /// Names it.
        call: CallId,
    },
    /// Tell what became of an attempt that ended in doubt, once it is decided: an attempt of this
    /// client, or of an earlier one that it [succeeds](super::ClientMachine::succeeding).
    Resolve {
        /// Names it.
        call: CallId,
        /// Which attempt.
        in_doubt: InDoubt,
    },
    /// Get a whole record.
    Fetch {
        /// Names it.
        call: CallId,
        /// The partition.
        partition: PartitionId,
        /// Which record.
        id: TransactionId,
    },
    /// Get the first page of a search.
    Search {
        /// Names it.
        call: CallId,
        /// The partition.
        partition: PartitionId,
        /// What is to be found.
        search: Search,
    },
    /// Like `Search`, but a page of trimmed records comes from the archive.
    SearchArchive { call: CallId, partition: PartitionId, search: Search },
    /// The client needs all records from now on, although it was [created](super::ClientMachine::append_only) without.
    NeedRecords,
    /// Tell the cluster's shape.
    Describe {
        /// Names it.
        call: CallId,
        /// Wait until there are partitions, for as long as connecting may take.
        formed: bool,
    },
    /// Ask a node something about itself; any, when none is named.
    AskNode {
        /// Names it.
        call: CallId,
        /// The node.
        node: Option<NodeId>,
        /// What.
        question: NodeQuestion,
    },
    /// Ask for something as an operator does.
    Operate {
        /// Names it.
        call: CallId,
        /// What.
        request: OperatorRequest,
    },
    /// Mount these from now on.
    Choose {
        /// Names it.
        call: CallId,
        /// Which.
        partitions: Partitions,
    },
    /// End everything.
    Close,
}

/// Why an application has not applied a transaction that it was given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotApplied {
    /// It failed, and may succeed the next time.
    Failed(String),
    /// A newer version of the application knows the transaction, and this one does not.
    LeftToNewer(String),
    /// The application's database lacks what was applied before.
    WentBack(String),
}

impl NotApplied {
    /// What it says of a transaction, for people.
    pub fn said_of(&self, id: TransactionId) -> String {
        match self {
            Self::Failed(why) => format!("transaction {id} fails to apply: {why}"),
            Self::LeftToNewer(why) => {
                format!("transaction {id} is left to a newer version of the application: {why}")
            }
            Self::WentBack(why) => {
                format!("transaction {id} can't be applied, as the database went back: {why}")
            }
        }
    }
}

/// What a node can be asked about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeQuestion {
    /// How it is.
    Status,
    /// What it knows of the cluster, and keeps.
    Inspection,
    /// How far the registered consumers of the partitions are that it serves.
    Consumers,
    /// Which named logs there are.
    Logs,
    /// Which locks refused most transactions, in the partitions that it serves.
    HotLocks,
    /// The retention holds.
    Terms,
    /// The node's on-disk copy of the metadata about logs.
    Recollection,
    /// The node's software version, and the voters of the metadata quorum.
    Standing,
    /// What its partitions did in the last hour.
    Trend,
    /// The names that the log of one partition has had, or those of all.
    Lineages(Option<PartitionId>),
    /// Brokers, topics and committed offsets.
    Kafka(waltz_protocol::cluster::kafka::KafkaQuestion),
    /// A partition's high-water mark, confirmed by a quorum. The partition's server answers.
    End(PartitionId),
}

/// An action that the client's state machine asks its driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientEffect {
    /// Dial; answered by `Opened` or `Closed`.
    Connect {
        /// The connection's name from now on.
        conn: ConnectionId,
        /// Whom to dial.
        address: Address,
    },
    /// Send a frame, in order after earlier ones of the connection.
    Send {
        /// The connection.
        conn: ConnectionId,
        /// What to send.
        frame: Frame,
    },
    /// Close once everything sent before was written. No `Closed` comes back.
    Close {
        /// The connection.
        conn: ConnectionId,
        /// Why, for the log.
        reason: String,
    },
    /// Send `Timer` at this time. A later one replaces an earlier one.
    WakeAt(Time),
    /// Something worth a line in the log.
    Report(Report),
    /// Ask the application where its database stands; answered by `Began`.
    Begin {
        /// Which attachment.
        attachment: Attachment,
    },
    /// Tell the application which log it follows, as it has named none; answered by `Followed`.
    /// Nothing is applied before.
    Follow {
        /// Which attachment.
        attachment: Attachment,
        /// The log.
        log: CreationId,
    },
    /// Tell the application that the log it follows goes on as another one, and that it has applied nothing
    /// beyond the fork; answered by `Followed`. Nothing is applied before.
    FollowFork {
        /// Which attachment.
        attachment: Attachment,
        /// The fork.
        fork: LogFork,
    },
    /// The feed of an attachment starts after this mark.
    Attached {
        /// Which attachment.
        attachment: Attachment,
        /// What is applied.
        mark: Mark,
    },
    /// Give committed transactions to the application, in order; answered by `Applied`. One at a
    /// time for each attachment.
    Apply {
        /// Which attachment.
        attachment: Attachment,
        /// The transactions, without a gap.
        runs: Vec<Run>,
        /// Calls whose commit is told by this: their transactions are in `runs`.
        owned: Vec<(TransactionId, CallId)>,
    },
    /// Like `Apply` for transactions that were not sent, because the application ignores them.
    Skip {
        /// Which attachment.
        attachment: Attachment,
        /// The new high-water mark.
        upto: Mark,
        /// Calls whose commit is told by this.
        owned: Vec<(TransactionId, CallId)>,
    },
    /// An attachment can't be fed any more, and nothing appended through it.
    Broken {
        /// Which attachment.
        attachment: Attachment,
        /// Why.
        failure: Failure,
    },
    /// Nothing more of an attachment is wanted.
    Detach {
        /// Which attachment.
        attachment: Attachment,
    },
    /// Execute a context; answered by `Executed`.
    Execute {
        /// Which context.
        call: CallId,
        /// Its partition.
        partition: PartitionId,
        /// What was applied before.
        at: Mark,
    },
    /// A context met a conflict; it will be executed again, or end.
    LockFailed {
        /// Which context.
        call: CallId,
        /// What stood against it.
        conflict: Conflict,
    },
    /// A context's attempt got lost on the way; it will be executed again.
    Lost {
        /// Which context.
        call: CallId,
    },
    /// An append or a context ended without, or before, being applied here.
    End {
        /// Which.
        call: CallId,
        /// How.
        ending: Ending,
    },
    /// A question is answered.
    Answer {
        /// Which.
        call: CallId,
        /// The answer.
        answer: Result<Answer, Unanswered>,
    },
    /// How many partitions the cluster has.
    Formed {
        /// The count.
        partitions: u32,
    },
    /// Everything has ended; nothing follows.
    Stop,
}

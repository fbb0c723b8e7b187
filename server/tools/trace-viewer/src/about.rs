//! Finds the partition, transactions and attempts that a message or journal entry concerns.

use waltz_core::id::{Mark, PartitionId, ReqId, SessionId, TransactionId};
use waltz_core::journal::EntryHead;
use waltz_core::locks::{LockId, LockKind};
use waltz_core::log::LogSummary;
use waltz_core::record::{RecordView, parse};
use waltz_core::wire::{
    ClientRequest, FromReplica, Message, ReplicaAnswer, ReplicaRequest, ServerReply, ToReplica,
};

/// Where no log comes to.
fn never() -> Mark {
    Mark::before(TransactionId(u64::MAX))
}

/// A mark, and what is said of everything up to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpTo {
    /// What: marks of one word grow.
    pub what: &'static str,
    /// Up to where.
    pub mark: Mark,
}

/// The partition, transactions and attempts that an event concerns.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct About {
    /// The partition.
    pub partition: Option<PartitionId>,
    /// From the first of these transactions up to the last.
    pub ids: Option<(TransactionId, Mark)>,
    /// It says something of all transactions up to a mark.
    pub up_to: Option<UpTo>,
    /// The attempts whose records come along.
    pub attempts: Vec<ReqId>,
    /// The locks that these records name.
    pub locks: Vec<LockUse>,
    /// What it says of a session that begins.
    pub beginning: Option<Box<Beginning>>,
}

impl About {
    /// A partition as a whole.
    pub fn partition(partition: PartitionId) -> Self {
        Self { partition: Some(partition), ..Self::default() }
    }

    /// One transaction.
    pub fn transaction(partition: PartitionId, id: TransactionId) -> Self {
        Self { ids: Some((id, Mark::at(id))), ..Self::partition(partition) }
    }

    /// So many transactions from the first one on.
    pub(crate) fn run(partition: PartitionId, first: TransactionId, count: u32) -> Self {
        let last = Mark::before(TransactionId(first.0.saturating_add(u64::from(count))));
        Self { ids: Some((first, last)), ..Self::partition(partition) }
    }

    fn begins(self, beginning: Beginning) -> Self {
        Self { beginning: Some(Box::new(beginning)), ..self }
    }

    fn up_to(self, what: &'static str, mark: Mark) -> Self {
        Self { up_to: Some(UpTo { what, mark }), ..self }
    }

    /// The transaction that a sentence names as `p0 17`, as violations do, or else its partition.
    pub fn named_in(text: &str) -> Self {
        let words: Vec<&str> = text.split([' ', ',', ':', '(', ')']).collect();
        let partition = |word: &str| word.parse::<PartitionId>().ok();
        let named = words.iter().enumerate().find_map(|(at, word)| Some((at, partition(word)?)));
        let Some((at, partition)) = named else { return Self::default() };
        match words.get(at + 1).and_then(|word| word.parse().ok()) {
            Some(id) => Self::transaction(partition, TransactionId(id)),
            None => Self::partition(partition),
        }
    }

    /// Whether it names this transaction.
    pub fn names(&self, partition: PartitionId, id: TransactionId) -> bool {
        let within = |(first, last): (TransactionId, Mark)| first <= id && last.includes(id);
        self.partition == Some(partition) && self.ids.is_some_and(within)
    }

    /// Whether everything after some record is cut off.
    pub(crate) fn is_cut(&self) -> bool {
        self.ids.is_some_and(|(_, last)| last == never())
    }

    /// Whether it says something of all transactions up to this one at least.
    pub fn covers(&self, partition: PartitionId, id: TransactionId) -> bool {
        self.partition == Some(partition) && self.up_to.is_some_and(|up_to| up_to.mark.includes(id))
    }
}

/// What a journal entry is about.
pub(crate) fn of_entry(entry: &EntryHead) -> About {
    match entry {
        EntryHead::Records { partition, first, count, low_water, .. } => {
            About::run(*partition, *first, *count).up_to("low water", *low_water)
        }
        EntryHead::Repair { partition, first, count, .. } => About::run(*partition, *first, *count),
        // Everything after what is kept is gone.
        EntryHead::Cut { partition, keep } => {
            let ids = Some((keep.last.next(), never()));
            About { ids, ..About::partition(*partition) }
        }
        EntryHead::LowWater { partition, mark } => {
            About::partition(*partition).up_to("low water", *mark)
        }
        EntryHead::Trim { partition, start } => {
            About::partition(*partition).up_to("trimmed", *start)
        }
        EntryHead::Reset { partition, base } => {
            About::partition(*partition).up_to("started over", base.last)
        }
        EntryHead::Join { partition, session } => {
            About::partition(*partition).begins(Beginning::Join(*session))
        }
        other => About { partition: other.partition(), ..About::default() },
    }
}

/// What a message is about, with the records in its payload.
pub(crate) fn of_message(message: &Message, payload: &[u8]) -> About {
    let about = match message {
        Message::ToReplica(ToReplica { partition, session, request, .. })
        | Message::ToReplicaWithGoal {
            request: ToReplica { partition, session, request, .. },
            ..
        } => of_request(*partition, *session, request),
        Message::FromReplica(FromReplica { partition, session, answer }) => {
            of_answer(*partition, *session, answer)
        }
        Message::Client(request) => of_client(request),
        Message::Server(reply) => of_server(reply),
        _ => About::default(),
    };
    let attempts = records(payload).map(|record| record.req_id()).collect();
    let locks = records(payload).flat_map(|record| {
        let attempt = record.req_id();
        let computed_at = record.computed_at();
        let used = |(kind, lock)| LockUse { attempt, computed_at, kind, lock };
        record.locks().map(used).collect::<Vec<_>>()
    });
    About { attempts, locks: locks.collect(), ..about }
}

/// The records in a payload; none if it holds something else.
pub(crate) fn records(payload: &[u8]) -> impl Iterator<Item = RecordView<'_>> {
    parse(payload).map_while(Result::ok)
}

fn of_request(partition: PartitionId, session: SessionId, request: &ReplicaRequest) -> About {
    let whole = About::partition(partition);
    match request {
        ReplicaRequest::Append { first, count, committed } => {
            About::run(partition, *first, *count).up_to("committed", *committed)
        }
        ReplicaRequest::Copy { first, count, .. } | ReplicaRequest::Repair { first, count, .. } => {
            About::run(partition, *first, *count)
        }
        ReplicaRequest::Read { first, to, .. } => About { ids: Some((*first, *to)), ..whole },
        ReplicaRequest::Commit { committed } => whole.up_to("committed", *committed),
        ReplicaRequest::Adopt { chosen } => whole
            .up_to("chosen", chosen.last)
            .begins(Beginning::Choice { session, log: chosen.clone() }),
        ReplicaRequest::Join { at } => whole.up_to("joins", at.last),
        ReplicaRequest::Trim { start } => whole.up_to("trimmed", *start),
        _ => whole,
    }
}

fn of_answer(partition: PartitionId, session: SessionId, answer: &ReplicaAnswer) -> About {
    let whole = About::partition(partition);
    match answer {
        ReplicaAnswer::Records { first, count, .. } => About::run(partition, *first, *count),
        ReplicaAnswer::Acked { last } | ReplicaAnswer::Copied { last } => {
            whole.up_to("acked", *last)
        }
        ReplicaAnswer::Opened { normal, log, .. } => whole
            .up_to("opened", log.last)
            .begins(Beginning::Vote { session, joined: *normal, log: log.clone() }),
        ReplicaAnswer::Adopted { at, .. } => whole.up_to("adopted", at.last),
        ReplicaAnswer::Resumed { at, .. } => whole.up_to("resumed", at.last),
        ReplicaAnswer::Suspect { last } => whole.up_to("suspect", *last),
        _ => whole,
    }
}

fn of_client(request: &ClientRequest) -> About {
    match request {
        ClientRequest::Fetch { partition, id, .. } => About::transaction(*partition, *id),
        ClientRequest::Mount { partition, after, .. } => {
            About::partition(*partition).up_to("applied", *after)
        }
        ClientRequest::Credit { partition, .. }
        | ClientRequest::Skip { partition, .. }
        | ClientRequest::Unmount { partition, .. }
        | ClientRequest::Append { partition, .. }
        | ClientRequest::Current { partition, .. } => About::partition(*partition),
        _ => About::default(),
    }
}

fn of_server(reply: &ServerReply) -> About {
    match reply {
        ServerReply::Feed { partition, first, count, .. } => About::run(*partition, *first, *count),
        ServerReply::Conflict { partition, id, .. } => About::transaction(*partition, *id),
        ServerReply::Skipped { partition, upto, .. } => {
            About::partition(*partition).up_to("skipped", *upto)
        }
        ServerReply::Ready { partition, mark, .. } => {
            About::partition(*partition).up_to("ready", *mark)
        }
        ServerReply::Mounted { partition, .. }
        | ServerReply::Unmounted { partition, .. }
        | ServerReply::AppendRefused { partition, .. } => About::partition(*partition),
        _ => About::default(),
    }
}

/// A record names a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockUse {
    /// Whose record it is.
    pub attempt: ReqId,
    /// Up to where its application knew the log.
    pub computed_at: Mark,
    /// What it does with the lock.
    pub kind: LockKind,
    /// The lock.
    pub lock: LockId,
}

/// An event's role in the start of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Beginning {
    /// A replica has promised it, had joined this one last, and has this log.
    Vote {
        /// This session.
        session: SessionId,
        /// The one that it had joined.
        joined: Option<SessionId>,
        /// Its log.
        log: LogSummary,
    },
    /// It goes on with this log.
    Choice {
        /// This session.
        session: SessionId,
        /// The log.
        log: LogSummary,
    },
    /// A replica has joined it.
    Join(SessionId),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::SESSION;

    #[test]
    fn a_sentence_names_a_transaction_or_a_partition() {
        let p3 = PartitionId(3);
        let violation = "promise 2: p3 17 (c5/g1/p3/9) was shown while 1 disks held it";
        assert_eq!(About::named_in(violation), About::transaction(p3, TransactionId(17)));
        assert_eq!(About::named_in("calm: p3 had sessions"), About::partition(p3));
        assert_eq!(About::named_in("promise 9: operation 4 did not end"), About::default());
    }

    #[test]
    fn a_mark_covers_what_is_before_it_and_names_nothing() {
        let p0 = PartitionId(0);
        let id = TransactionId(2);
        let acked = |last| of_answer(p0, SESSION, &ReplicaAnswer::Acked { last: Mark::at(last) });
        assert!(acked(id).covers(p0, id) && acked(TransactionId(9)).covers(p0, id));
        assert!(!acked(TransactionId(1)).covers(p0, id));
        assert!(!acked(id).names(p0, id) && !acked(id).covers(PartitionId(1), id));
    }
}

//! Jobs that run in parts. One transaction can hold several changes of entities, also of different decisions. A worker
//! that subscribes to changes runs its handler for each one alone, with an idempotency key, attempts and a result of its
//! own. A part is named by the index of its change in the transaction, which is the same in every release.
//!
//! The last part finishes the job as usual. Any other part is committed with a progress record that:
//!
//! - has the lock `waltz-job-part=WORKER/JOB` and the label `next-part`, by which the next attempt finds where to go on;
//! - parks and retries the job in one record, which resets the job's failures and offers it again in all processes.
//!
//! That record is fenced like a completion, so each part is committed at most once. The queue does not store the parts,
//! and releases up to 0.1.5 read the record as an ordinary progress record.
//!
//! A process never passes over a change that the worker's recorded definition subscribes to. If it lacks the type, the job
//! waits for a newer process, or is parked if the type has been removed since.

use std::collections::BTreeMap;

use waltz_protocol::id::TransactionId;
use waltz_protocol::locks::LockId;
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::record::RecordView;

use crate::planted::WorkerBug;
use crate::queue::definitions::{Definitions, Selection};
use crate::queue::format::{Name, PROGRESS, Step};
use crate::queue::reason;
use crate::record::Request;
use crate::results::Outcome;

const NEXT_PART: &str = "next-part";

/// The part of a job that an attempt runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    pub index: usize,
    pub is_last: bool,
}

impl Part {
    /// Chooses the part of an attempt at a job of this kind. The parts before `first` are finished. `subscribed` has the
    /// indices of the changes that this process subscribes to, and `others` the indices and stored names of the rest.
    ///
    /// # Errors
    /// How the attempt has to end, if the next part is a change that this process does not subscribe to.
    pub fn choose(
        (job, kind): (TransactionId, &str),
        definitions: &Definitions,
        first: usize,
        subscribed: impl IntoIterator<Item = usize>,
        others: &[(usize, String)],
        planted: Planted,
    ) -> Result<Option<Self>, Outcome> {
        let (recorded, _) = definitions.at(job);
        let lacking = others.iter().filter(|(_, name)| {
            recorded.has_change(kind, name) && !planted.has(WorkerBug::PassOverAddedChange)
        });
        let mut parts = BTreeMap::from_iter(lacking.map(|(index, name)| (*index, Some(name))));
        parts.extend(subscribed.into_iter().map(|index| (index, None)));
        let mut open = parts.range(first..);
        match open.next() {
            None => Ok(None),
            Some((&index, None)) => Ok(Some(Self { index, is_last: open.next().is_none() })),
            Some((_, Some(name))) if definitions.current().selection.has_change(kind, name) => {
                let error = format!("this process does not subscribe to the change {name:?}");
                Err(Outcome::Unreadable(error))
            }
            Some((_, Some(name))) => Err(Outcome::Hopeless(format!(
                "the worker no longer has the change {name:?}; add it again and retry this job, or discard it"
            ))),
        }
    }

    /// Derives the part's idempotency key from that of its job.
    pub fn id(self, job_id: String) -> String {
        match self.index {
            0 => job_id,
            index => format!("{job_id}-{index}"),
        }
    }

    /// The value for [`Output::next_part`](crate::results::Output::next_part).
    pub fn next(self) -> Option<usize> {
        (!self.is_last).then_some(self.index + 1)
    }
}

/// Returns how an attempt has to end if the process has a handler for a whole transaction that may run in parts. That
/// handler would repeat the finished parts.
pub(crate) fn refuse_whole(
    (job, event): (TransactionId, &str),
    definitions: &Definitions,
    own: &Selection,
) -> Option<Outcome> {
    if own.has_subscription(event) {
        return None;
    }
    if definitions.current().selection.has_subscription(event) {
        let error = format!("this process does not subscribe to the changes of {event:?}");
        return Some(Outcome::Unreadable(error));
    }
    definitions.at(job).0.has_subscription(event).then(|| {
        Outcome::Hopeless(format!(
            "the worker no longer subscribes to the changes of {event:?}; subscribe again and retry this job, or discard it"
        ))
    })
}

fn lock(name: &Name, job: TransactionId) -> LockId {
    LockId::keyed("waltz-job-part", format!("{}/{}", name.text, job.0).as_bytes())
}

/// Matches the records of a job's finished parts.
pub fn query(name: &Name, job: TransactionId) -> Query {
    Query::new().event(PROGRESS).lock(lock(name, job))
}

/// Returns the first unfinished part, given the newest record that [`query`] has found. Without a record, that is part 0.
///
/// # Errors
/// When that record lacks a valid label.
pub fn first_unfinished(newest: &RecordView<'_>) -> Result<usize, String> {
    let next = newest.labels().get(NEXT_PART).and_then(|text| text.parse().ok());
    next.ok_or_else(|| format!("it has the lock of a job's part, but no valid label `{NEXT_PART}`"))
}

/// Makes a progress record that of a finished part.
pub(crate) fn mark(record: Request, name: &Name, job: TransactionId, next: usize) -> Request {
    record.append_lock(lock(name, job)).label(NEXT_PART, next.to_string())
}

/// The steps that begin a job's next part.
pub(crate) fn restart(job: TransactionId) -> [Step; 2] {
    let error = reason::stored("one of its changes is done, and the next one follows");
    [Step::Failed { job, retry_after: None, error }, Step::Retry(job)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::definitions::{Definition, Relation, change_event};

    /// `None` stands for a handler of whole transactions.
    fn definition(changes: Option<&[&str]>, version: u32) -> Definition {
        let changes = changes.into_iter().flatten().map(|name| change_event("order", Some(name)));
        let events = ["order".to_owned()].into_iter().chain(changes).collect();
        Definition { selection: Selection { events, key: None }, version }
    }

    /// The second definition applies after transaction 10.
    fn changed(first: Definition, second: Definition) -> Definitions {
        let mut definitions = Definitions::new(first);
        definitions.changes.push((TransactionId(10).mark(), second));
        definitions
    }

    #[test]
    fn a_subscription_keeps_its_format() {
        let events = [Some("Placed.v2"), Some("a.v"), None].map(|it| change_event("order", it));
        let golden = ["Placed", "a.v", "*"].map(|name| format!("waltz-change:order/{name}"));
        assert_eq!(events, golden);
    }

    #[test]
    fn only_further_types_of_change_need_no_higher_version() {
        let relation = |stored, own, version| {
            Definitions::new(definition(stored, 0)).relation_of(&definition(own, version))
        };
        assert_eq!(relation(Some(&["A"]), Some(&["A.v2"]), 0), Relation::Current);
        assert_eq!(relation(Some(&["A"]), Some(&["A", "B"]), 0), Relation::Newer);
        assert_eq!(relation(Some(&["A"]), Some(&["*"]), 0), Relation::Newer);
        for (stored, own) in [
            (Some(&["A", "B"][..]), Some(&["A"][..])),
            (Some(&["*"]), Some(&["A"])),
            (Some(&["A"]), None),
            (None, Some(&["*"])),
        ] {
            assert_eq!(relation(stored, own, 0), Relation::Conflicting, "{stored:?} to {own:?}");
            assert_eq!(relation(stored, own, 1), Relation::Newer);
        }
    }

    #[test]
    fn no_process_passes_over_a_recorded_type_of_change() {
        let (fewer, more) = (definition(Some(&["A"]), 0), definition(Some(&["A", "B"]), 0));
        let others = [(1, "C".to_owned()), (2, "B.v2".to_owned())];
        let choose = |definitions: &Definitions, job, first| {
            Part::choose(
                (TransactionId(job), "order"),
                definitions,
                first,
                [0],
                &others,
                Planted::NONE,
            )
        };
        let added = changed(fewer.clone(), more.clone());
        assert!(matches!(choose(&added, 10, 0), Ok(Some(Part { index: 0, is_last: true }))));
        assert!(matches!(choose(&added, 10, 1), Ok(None)));
        assert!(matches!(choose(&added, 11, 0), Ok(Some(Part { index: 0, is_last: false }))));
        assert!(matches!(choose(&added, 11, 1), Err(Outcome::Unreadable(_))));
        assert!(matches!(choose(&added, 11, 3), Ok(None)));
        let removed = changed(more, Definition { version: 1, ..fewer });
        assert!(matches!(choose(&removed, 10, 1), Err(Outcome::Hopeless(_))));
        assert!(matches!(choose(&removed, 11, 1), Ok(None)));
    }

    #[test]
    fn no_handler_gets_a_whole_transaction_that_may_run_in_parts() {
        let (whole, parts) = (|it| definition(None, it), |it| definition(Some(&["A"]), it));
        let refuse = |definitions: &Definitions, job, own: Definition| {
            refuse_whole((TransactionId(job), "order"), definitions, &own.selection)
        };
        let split = changed(whole(0), parts(1));
        assert!(matches!(refuse(&split, 10, whole(0)), Some(Outcome::Unreadable(_))));
        assert!(refuse(&split, 10, parts(1)).is_none());
        let joined = changed(parts(0), whole(1));
        assert!(matches!(refuse(&joined, 10, whole(1)), Some(Outcome::Hopeless(_))));
        assert!(refuse(&joined, 11, whole(1)).is_none());
    }

    /// A rolling deployment must find the parts that another release has finished, and repeat their idempotency keys.
    #[test]
    fn the_record_and_the_id_of_a_part_keep_their_format() {
        let record = mark(Request::new(""), &Name::new("w"), TransactionId(17), 3);
        let lock = LockId::keyed("waltz-job-part", b"w/17");
        assert_eq!(record, Request::new("").append_lock(lock).label("next-part", "3"));
        let id = |index| Part { index, is_last: true }.id("w-0-17-ab".to_owned());
        assert_eq!([id(0), id(2)], ["w-0-17-ab", "w-0-17-ab-2"]);
    }
}

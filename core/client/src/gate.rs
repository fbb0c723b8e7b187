//! The gate: the rules that a write has to follow before it is appended, and the entrances at which each one holds.
//!
//! Every entrance describes its write as a [`Write`], and calls [`check`]. [`Rule::exemption`] is the only place that
//! treats entrances differently. The table in `docs/guarantees.md` and the tests of all cells are generated from it.

use std::collections::BTreeMap;

use thiserror::Error;
use waltz_protocol::locks::LockId;
use waltz_protocol::record::Draft;

use crate::event_kind::EventKind;
use crate::events::{Events, UndeclaredEvent};

/// The label that names the only kind of entities that a transaction changes, or is `none`.
pub const CHANGES_LABEL: &str = "waltz-changes";
/// The label with the key of the first entity that a transaction changes.
const FIRST_KEY_LABEL: &str = "key.0";

/// A way in which a write reaches the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Entrance {
    /// A plain, conditional or named append, also over HTTP or from the command.
    #[default]
    Append,
    /// The rows of an import.
    Import,
    /// A submitted decision.
    Decision,
    /// A decision on entities with its attachments, also over HTTP.
    Entities,
    /// A decision on entities through `within(job)`.
    WithinJob,
    /// What a handler or the function for exhausted jobs returns.
    JobResult,
    /// A job's final decision.
    FinalDecision,
    /// Records that have passed another entrance, as in a round of entities or in a restore, or that a schedule makes.
    Forwarded,
}

impl Entrance {
    pub const ALL: [Self; 8] = [
        Self::Append,
        Self::Import,
        Self::Decision,
        Self::Entities,
        Self::WithinJob,
        Self::JobResult,
        Self::FinalDecision,
        Self::Forwarded,
    ];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// The client's database applies or ignores each event.
    DeclaredEvent,
    /// The `apply` of a committed transaction with the same event has not broken a rule.
    SoundApply,
    /// A change of an entity has the entity's kind as its event, which is how workers find it.
    ChangeHasKind,
    /// A write that follows a read of the database has a lock or a condition.
    ReadNeedsLock,
    /// A write that a handler makes outside of its job's result has a request name.
    OnceForEachJob,
}

impl Rule {
    pub const ALL: [Self; 5] = [
        Self::DeclaredEvent,
        Self::SoundApply,
        Self::ChangeHasKind,
        Self::ReadNeedsLock,
        Self::OnceForEachJob,
    ];

    /// Why the rule does not hold at an entrance, or `None` if it does.
    pub fn exemption(self, entrance: Entrance) -> Option<&'static str> {
        use Entrance::{
            Append, Decision, Entities, FinalDecision, Forwarded, Import, JobResult, WithinJob,
        };
        match (self, entrance) {
            (_, Forwarded) => Some("Waltz makes it"),
            (
                Self::DeclaredEvent | Self::SoundApply | Self::ChangeHasKind,
                Append | Import | Decision | Entities | WithinJob | JobResult | FinalDecision,
            )
            | (Self::ReadNeedsLock, Decision | JobResult | FinalDecision)
            | (Self::OnceForEachJob, Append | Decision | Entities) => None,
            (Self::ReadNeedsLock, Append | Import) => Some("it has no snapshot"),
            (Self::ReadNeedsLock, Entities | WithinJob) => Some("it locks its entities"),
            (Self::OnceForEachJob, Import) => Some("each row is imported once"),
            (Self::OnceForEachJob, WithinJob | JobResult | FinalDecision) => {
                Some("it commits with the job")
            }
        }
    }
}

/// A write, as its entrance knows it.
#[derive(Debug, Clone, Copy)]
pub struct Write<'a> {
    pub entrance: Entrance,
    /// Its transactions, before request names add their locks.
    pub draft: &'a Draft,
    /// Whether its author has read the client's database, and has given no condition beside the draft.
    pub has_read: bool,
    pub is_named: bool,
    /// Whether a job's handler makes the call.
    pub is_in_handler: bool,
}

/// What the gate knows of the client's database.
#[derive(Debug, Clone)]
pub struct Database {
    events: Events,
    /// For each event, the rule that its `apply` has broken.
    faults: BTreeMap<String, String>,
}

impl Database {
    pub fn new(events: Events) -> Self {
        Self { events, faults: BTreeMap::new() }
    }

    /// Refuses all further writes of an event. Its committed transactions are still applied.
    pub fn add_fault(&mut self, ApplyFault { event, reason }: ApplyFault) {
        self.faults.entry(event).or_insert(reason);
    }
}

/// The `apply` of a committed transaction has written rows that a rebuild would not reproduce.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "this client refuses the event {event:?}, because its `apply` has broken a rule for a committed transaction: {reason}"
)]
pub struct ApplyFault {
    /// The transaction's event, as [`Events`] names it.
    pub event: String,
    /// The rule, and what to do.
    pub reason: String,
}

/// A decision has read the database, and appends without saying what it depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the decision has read the database but names no read or write lock, so a concurrent change would go unnoticed; nothing \
     was appended. Add a write lock for what it changes, and a read lock for what else it depends on"
)]
pub struct NoLock;

/// A write breaks a rule, so nothing of it was appended.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BrokenRule {
    /// The client's database does not know one of its events.
    #[error(transparent)]
    UndeclaredEvent(#[from] UndeclaredEvent),
    /// The `apply` of one of its events is wrong.
    #[error(transparent)]
    ApplyFault(#[from] ApplyFault),
    /// It changes the entity with this key under another event than the entity's kind.
    #[error(
        "the transaction changes the entity {0:?} without having that entity's kind as its event, so workers would miss \
         the change; nothing was appended. Set the event to the kind. If the transaction is no change, give it the label \
         `{CHANGES_LABEL}=none`"
    )]
    ChangeWithoutKind(String),
    /// It follows a read, and has no lock.
    #[error(transparent)]
    NoLock(#[from] NoLock),
    /// A handler makes it without a request name.
    #[error(
        "a handler can run again, and would then repeat this write, so nothing was appended. Make it part of the job: \
         decide through `within(job)`, or append it as the job's result. Otherwise give it a request name that consists of \
         the job's id and a name for this step"
    )]
    UnnamedInHandler,
}

impl BrokenRule {
    /// The rule in the gate's table.
    #[doc(hidden)]
    pub fn rule(&self) -> Rule {
        match self {
            Self::UndeclaredEvent(_) => Rule::DeclaredEvent,
            Self::ApplyFault(_) => Rule::SoundApply,
            Self::ChangeWithoutKind(_) => Rule::ChangeHasKind,
            Self::NoLock(_) => Rule::ReadNeedsLock,
            Self::UnnamedInHandler => Rule::OnceForEachJob,
        }
    }
}

/// Checks a write of a client that may have a database.
///
/// # Errors
/// The first rule that it breaks.
pub fn check(write: Write<'_>, database: Option<&Database>) -> Result<(), BrokenRule> {
    let Write { entrance, draft, has_read, is_named, is_in_handler } = write;
    let holds = |rule: Rule| rule.exemption(entrance).is_none();
    for member in draft.members().filter(|it| kind_of(it) == EventKind::Application) {
        let event = member.labels.event();
        let change = Change::of(member);
        if let Change::WithoutKind(key) = change
            && holds(Rule::ChangeHasKind)
        {
            return Err(BrokenRule::ChangeWithoutKind(key.to_owned()));
        }
        let Some(Database { events, faults }) = database else { continue };
        // Entities apply their changes themselves.
        if change != Change::WithKind && holds(Rule::DeclaredEvent) {
            events.check_appended(event)?;
        }
        if let Some((event, reason)) = faults.get_key_value(event.unwrap_or(Events::NONE))
            && holds(Rule::SoundApply)
        {
            return Err(ApplyFault { event: event.clone(), reason: reason.clone() }.into());
        }
    }
    let is_protected = |member: &Draft| {
        member.labels.has_condition() || member.locks.iter().any(|(kind, _)| kind.checks())
    };
    if has_read
        && database.is_some()
        && holds(Rule::ReadNeedsLock)
        && !draft.members().any(is_protected)
    {
        return Err(NoLock.into());
    }
    if is_in_handler && !is_named && holds(Rule::OnceForEachJob) && is_of_application(draft) {
        return Err(BrokenRule::UnnamedInHandler);
    }
    Ok(())
}

/// Whether a group has more than the records with which Waltz maintains entities, workers and erasures. Repeating those
/// does no harm.
pub fn is_of_application(draft: &Draft) -> bool {
    draft.members().any(|it| matches!(kind_of(it), EventKind::Application | EventKind::Envelope))
}

fn kind_of(member: &Draft) -> EventKind {
    EventKind::of(member.labels.event())
}

/// Whether a transaction says that it changes an entity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change<'a> {
    None,
    WithKind,
    /// It has this key, but its event is not the name of that key's lock.
    WithoutKind(&'a str),
}

impl<'a> Change<'a> {
    fn of(Draft { labels, locks, .. }: &'a Draft) -> Self {
        let mut changed = locks.iter().filter(|(kind, _)| kind.changes()).peekable();
        let key = changed.peek().and_then(|_| labels.get(FIRST_KEY_LABEL));
        let Some(key) = key.filter(|_| labels.get(CHANGES_LABEL) != Some("none")) else {
            return Self::None;
        };
        let own = labels.event().map(|kind| LockId::keyed(kind, key.as_bytes()));
        match changed.any(|(_, lock)| Some(*lock) == own) {
            true => Self::WithKind,
            false => Self::WithoutKind(key),
        }
    }
}

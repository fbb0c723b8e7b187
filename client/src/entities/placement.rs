//! Keeps each key in one partition, whatever `home` the releases of an application have.
//!
//! **A program uses an entity only in the partition where the log says that it is.** The log says so in one of three
//! ways, and the first that applies counts:
//!
//! 1. The layout gives the partition: there is only one, or the home is recorded. That costs no search.
//! 2. A partition has changes of the entity. The program's own is tried first, so an entity with a history costs no
//!    search either.
//! 3. Partition 0 has the entity's *place*, a record that names its partition.
//!
//! If none applies, the entity is new. Its first change is preceded by its place, which is appended on condition that
//! there is none. Of two programs that create a key at the same time in different partitions, one is therefore refused.
//!
//! A place has the event of a claim, because version 0.1.5 would hand an unknown event to the application. It lacks the
//! entity's lock, so no entity reads it. [`judge`] is the rule, and the rest of this file searches and appends for it.

use futures_util::{StreamExt, TryStreamExt, stream};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;

use super::cursor::Cursor;
use super::error::EntityError;
use super::format::{CLAIM, Mention, Name, Rule, lock_of};
use super::kind::Kind;
use super::layout::{FIRST, RecordedLayout};
use super::registration::{append_to_first, mismatch};
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::batch::Batch;
use crate::values::context::AppendRequest;
use crate::values::planted::ClientBug;

/// How many partitions are searched at a time for one entity.
const CONCURRENT_SEARCHES: usize = 16;
/// How many transactions of an entity are read at a time, in the search for its first change.
const PAGE: u64 = 16;

/// A partition, and the transaction that shows an entity to be there.
type Evidence = (PartitionId, TransactionId);

/// What searches have found of an entity that has no changes in the program's partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Found {
    /// A change in another partition.
    change: Option<Evidence>,
    place: Option<Evidence>,
    /// How far partition 0 was searched for the place.
    searched: Mark,
}

/// What a program knows about the whereabouts of one entity.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Placement {
    /// Whether the entity has changes in the program's partition.
    pub(super) has_changes: bool,
    /// Whether it is known to be in that partition for good.
    pub(super) is_settled: bool,
    found: Option<Found>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Here,
    Elsewhere(PartitionId, Reason),
    /// Only a search can tell.
    Unknown,
    /// The entity is empty. Before it is changed, it needs a place, unless one was appended after this mark.
    New(Mark),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    Layout,
    Change(TransactionId),
    Place(TransactionId),
}

/// Decides whether a program may use an entity in the partition `own`. `recorded` is the partition that the layout gives.
fn judge(own: PartitionId, recorded: Option<PartitionId>, placement: &Placement) -> Verdict {
    let (partition, reason) = match (recorded, placement.found) {
        (Some(partition), _) => (partition, Reason::Layout),
        _ if placement.has_changes => return Verdict::Here,
        (_, None) => return Verdict::Unknown,
        (_, Some(Found { change: Some((partition, id)), .. })) => {
            assert_ne!(partition, own, "only other partitions are searched");
            (partition, Reason::Change(id))
        }
        (_, Some(Found { place: Some((partition, id)), .. })) => (partition, Reason::Place(id)),
        (_, Some(Found { searched, .. })) => return Verdict::New(searched),
    };
    if partition == own { Verdict::Here } else { Verdict::Elsewhere(partition, reason) }
}

/// What a program is about to do with an entity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    /// It follows a read in the same round.
    Write,
}

impl Placement {
    /// Whether the entity was found nowhere. A snapshot of it would count as a history.
    pub(super) fn is_new(&self) -> bool {
        self.found.is_some() && !self.has_changes && !self.is_settled
    }

    /// Checks that the entity is in the partition `own`, or new. For a write, a new entity gets its place there.
    pub(super) async fn check(
        &mut self,
        kind: &Kind,
        layout: Option<&RecordedLayout>,
        (key, own): (&str, PartitionId),
        access: Access,
    ) -> Result<(), EntityError> {
        let name = kind.name(key);
        let recorded = match layout {
            _ if kind.planted.has(ClientBug::EntityIgnoresLayout) => Some(own),
            Some(layout) => layout.partition_of(key),
            None => (kind.partitions == 1).then_some(FIRST),
        };
        // Another program may have created the entity since the last read.
        self.found.take_if(|_| access == Access::Read);
        loop {
            match judge(own, recorded, self) {
                Verdict::Here => {
                    // A layout that is recorded later may disagree.
                    self.is_settled = layout.is_some();
                    return Ok(());
                }
                Verdict::Elsewhere(partition, reason) => {
                    return Err(mismatch(kind, explain(key, own, partition, reason, layout)));
                }
                Verdict::Unknown => self.found = Some(Box::pin(search(kind, name, own)).await?),
                Verdict::New(_) if access == Access::Read => return Ok(()),
                Verdict::New(_) if kind.planted.has(ClientBug::EntityLeavesNoPlace) => {
                    return Ok(());
                }
                Verdict::New(searched) => {
                    let (request, query) = (placing(name, own), place_query(name));
                    let id = Box::pin(append_to_first(kind, request, &query, searched)).await?;
                    self.found =
                        id.map(|id| Found { change: None, place: Some((own, id)), searched });
                }
            }
        }
    }
}

fn explain(
    key: &str,
    own: PartitionId,
    partition: PartitionId,
    reason: Reason,
    layout: Option<&RecordedLayout>,
) -> String {
    let why = match (reason, layout.and_then(|layout| layout.home.as_ref())) {
        (Reason::Layout, Some(home)) => format!("the log records their home as {home}"),
        (Reason::Layout, None) => "the log records no other partition for them".to_owned(),
        (Reason::Change(id), _) => format!("transaction {id} there changes it"),
        (Reason::Place(id), _) => {
            format!("transaction {id} of partition {FIRST} has placed it there")
        }
    };
    format!(
        "it would look for {key:?} in partition {own}, and that entity is in partition {partition} ({why})"
    )
}

fn place_lock(Name { kind, key }: Name<'_>) -> PartitionLocalLock {
    lock_of("waltz-place", &format!("{kind}/{key}"))
}

fn place_query(name: Name<'_>) -> Query {
    Query::new().event(CLAIM).lock(place_lock(name))
}

/// The record of an entity's place.
pub(super) fn placing(name: Name<'_>, partition: PartitionId) -> AppendRequest {
    let request = AppendRequest::new(Batch::new()).event(CLAIM).append_lock(place_lock(name));
    request
        .label("kind", name.kind)
        .label("of", name.key)
        .label("partition", partition.0.to_string())
}

async fn search(kind: &Kind, name: Name<'_>, own: PartitionId) -> Result<Found, EntityError> {
    let partitions = match kind.planted.has(ClientBug::EntitySearchesOnlyPlace) {
        true => 0,
        false => kind.partitions,
    };
    let changes = first_changes(&kind.client, name, partitions, Some(own)).await?;
    let (place, searched) = read_place(&kind.client, name).await?;
    Ok(Found { change: changes.first().copied(), place, searched })
}

/// Returns the partition of an entity for a program that lacks the entity's code. `None` if the home is not recorded and
/// the entity is new, so that only the application can create it.
pub(crate) async fn find_partition(
    client: &Client,
    kind: &str,
    key: &str,
    layout: &RecordedLayout,
) -> Result<Option<PartitionId>, EntityError> {
    if let Some(partition) = layout.partition_of(key) {
        return Ok(Some(partition));
    }
    let name = Name { kind, key };
    let changes = first_changes(client, name, layout.partitions, None).await?;
    if let [(partition, _)] = changes[..] {
        return Ok(Some(partition));
    }
    match (read_place(client, name).await?.0, &changes[..]) {
        (None, [(one, _), (other, _), ..]) => Err(EntityError::Unlocatable {
            kind: kind.to_owned(),
            reason: format!(
                "the partitions {one} and {other} both have changes of {key:?}, and only the application knows which of them count"
            ),
        }),
        (place, _) => Ok(place.map(|(partition, _)| partition)),
    }
}

/// Returns the entity's place, and how far partition 0 was searched.
async fn read_place(
    client: &Client,
    name: Name<'_>,
) -> Result<(Option<Evidence>, Mark), EntityError> {
    let history = client.history(FIRST, &place_query(name)).await?;
    let place = history.transactions.iter().find_map(|record| {
        let is_own =
            record.label("kind") == Some(name.kind) && record.label("of") == Some(name.key);
        let partition = record.label("partition").filter(|_| is_own)?.parse().ok()?;
        Some((PartitionId(partition), record.id()))
    });
    Ok((place, history.newest))
}

/// Returns the entity's first change in each of the log's first `partitions` partitions that has one.
async fn first_changes(
    client: &Client,
    name: Name<'_>,
    partitions: u32,
    except: Option<PartitionId>,
) -> Result<Vec<Evidence>, EntityError> {
    let all = (0..partitions.min(client.partitions())).map(PartitionId);
    let wanted = all.filter(|partition| Some(*partition) != except);
    let searches = Vec::from_iter(wanted.map(|partition| first_change(client, name, partition)));
    let found: Vec<_> = stream::iter(searches).buffered(CONCURRENT_SEARCHES).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

/// Finds the first transaction of a partition that changes or blocks the entity, after its repairs. A tag does not count,
/// because transactions of any partition may have it.
async fn first_change(
    client: &Client,
    name: Name<'_>,
    partition: PartitionId,
) -> Result<Option<Evidence>, EntityError> {
    let query = Query::new().lock(name.lock());
    let mut cursor = None;
    let mut after = Mark::NONE;
    loop {
        let page = HistoryOptions::new().partial().limit(PAGE).after(after);
        let mut history = client.history_with(partition, &query, page).await?;
        history.transactions.retain(|one| name.mention(one) != Some(Mention::Tag));
        if cursor.is_none() && !history.transactions.is_empty() {
            let repairs = client.history(partition, &name.repairs()).await?;
            cursor.insert(Cursor::default()).restart(name, &repairs.transactions);
        }
        if let Some(cursor) = &mut cursor {
            let advance =
                cursor.advance(name, &history.transactions, Rule::default(), false, Planted::NONE);
            if let Some(id) =
                advance.origins.first().copied().or(advance.obstacle.map(|(id, _)| id))
            {
                return Ok(Some((partition, id)));
            }
        }
        if history.mark >= history.newest {
            return Ok(None);
        }
        after = history.mark;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: TransactionId = TransactionId(0);

    /// What a log has of one key.
    #[derive(Debug, Clone, Copy, Default)]
    struct Log {
        recorded: Option<PartitionId>,
        has_changes: [bool; 2],
        place: Option<PartitionId>,
    }

    /// A program that reads the entity and then changes it. Each step reaches one partition.
    #[derive(Debug, Clone, Copy)]
    enum Step {
        Load,
        SearchChanges,
        SearchPlace(Option<Evidence>),
        Place,
        Append,
        Ended,
    }

    #[derive(Debug, Clone, Copy)]
    struct Program {
        own: PartitionId,
        step: Step,
        /// Whether the other partition had changes when the program began.
        has_moved: bool,
    }

    fn advance(program: &mut Program, log: &mut Log) {
        let own = program.own;
        let other = PartitionId(1 - own.0);
        let elsewhere = log.has_changes[other.0 as usize].then_some((other, ID));
        let mut placement = Placement::default();
        match program.step {
            Step::Load => {
                placement.has_changes = log.has_changes[own.0 as usize];
                program.has_moved = elsewhere.is_some();
            }
            Step::SearchChanges => return program.step = Step::SearchPlace(elsewhere),
            Step::SearchPlace(change) => {
                let place = log.place.map(|partition| (partition, ID));
                placement.found = Some(Found { change, place, searched: Mark::NONE });
            }
            Step::Place if log.place.is_some() => {}
            Step::Place => {
                log.place = Some(own);
                placement.found = Some(Found { place: Some((own, ID)), ..Found::default() });
            }
            Step::Append | Step::Ended => {
                log.has_changes[own.0 as usize] = true;
                return program.step = Step::Ended;
            }
        }
        program.step = match judge(own, log.recorded, &placement) {
            Verdict::Here => Step::Append,
            Verdict::Elsewhere(..) => Step::Ended,
            Verdict::Unknown => Step::SearchChanges,
            Verdict::New(_) => Step::Place,
        };
        let has_read = matches!(program.step, Step::Append | Step::Place);
        assert!(!(has_read && program.has_moved), "an existing entity looks empty: {log:?}");
    }

    fn explore(programs: [Program; 2], log: Log) {
        assert_ne!(log.has_changes, [true; 2], "the key has two histories");
        let running = (0..2).filter(|index| !matches!(programs[*index].step, Step::Ended));
        let running = Vec::from_iter(running);
        assert!(!running.is_empty() || log.has_changes != [false; 2], "all were refused");
        for index in running {
            let (mut programs, mut log) = (programs, log);
            advance(&mut programs[index], &mut log);
            explore(programs, log);
        }
    }

    #[test]
    fn no_interleaving_of_two_releases_gives_a_key_two_histories() {
        let program = |own| Program { own: PartitionId(own), step: Step::Load, has_moved: false };
        let new = Log::default();
        let of_0_1_5 = Log { has_changes: [true, false], ..new };
        for log in
            [new, of_0_1_5, Log { place: Some(FIRST), ..new }, Log { recorded: Some(FIRST), ..new }]
        {
            explore([program(0), program(0)], log);
            explore([program(0), program(1)], log);
        }
    }

    #[test]
    fn neither_a_recorded_home_nor_a_history_needs_a_search() {
        let (new, other) = (Placement::default(), PartitionId(1));
        assert_eq!(judge(FIRST, Some(FIRST), &new), Verdict::Here);
        assert_eq!(judge(FIRST, Some(other), &new), Verdict::Elsewhere(other, Reason::Layout));
        assert_eq!(judge(FIRST, None, &Placement { has_changes: true, ..new }), Verdict::Here);
    }
}

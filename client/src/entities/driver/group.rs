//! The transactions of a round's decisions, which are appended as one atomic group.
//!
//! A decision has one transaction for each type that it changes, and then those that it has attached. Readers rely on
//! `key.N` being the decision's key number `N` among those of the type. So only consecutive decisions on the same entities
//! of one type share a transaction, and only if they have nothing but changes. As for the decisions of a trial, readers
//! see each decision as a group of its own.

use std::collections::BTreeSet;

use waltz_core_client::Draft;
use waltz_entities::Name;
use waltz_protocol::id::{ClientId, Generation, Mark, PartitionId, ReqId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;
use waltz_protocol::record::NewRecord;

use crate::entities::attachments::Attachments;
use crate::entities::model::Change;
use crate::entities::subject::Subject;
use crate::entities::{format, request};
use crate::values::batch::Batch;
use crate::values::context::AppendRequest;
use crate::values::shared_group::label_parts;

/// What a change takes in a batch beside its data.
const CHANGE_BYTES: usize = 8;
/// More than a transaction takes for its header, its time, the labels of its group, and the frame of its batch.
const RECORD_BYTES: usize = 160;
/// More than a lock takes with its digest and its label, besides the label's text.
const LOCK_BYTES: usize = 64;
/// What the alias of an entity's lock takes with its digest. Only a key that begins like a number can have one.
const ALIAS_BYTES: usize = 32;

/// What one run of a decision wants to append.
pub(super) struct Decided {
    pub(super) subject: Subject,
    pub(super) changes: Vec<Change>,
    pub(super) attachments: Option<Attachments>,
    pub(super) names: Vec<Name>,
    pub(super) answer: Option<String>,
    /// The labels that carry the caller's trace.
    pub(super) trace: Vec<(String, String)>,
}

impl Decided {
    /// Labels, tags and names alone are not appended.
    pub(super) fn has_transactions(&self) -> bool {
        !self.changes.is_empty()
            || self.attachments.as_ref().is_some_and(Attachments::has_transactions)
    }

    pub(super) fn condition(&self) -> Option<Query> {
        self.attachments.as_ref().and_then(Attachments::condition)
    }

    fn is_plain(&self) -> bool {
        let kind = self.subject.first_kind();
        self.attachments.is_none()
            && self.names.is_empty()
            && self.answer.is_none()
            && self.trace.is_empty()
            && self.subject.members.iter().all(|member| *member.kind == *kind)
    }
}

/// One or more decisions, which readers see as a group.
struct Part {
    decided: Decided,
    /// The index of each member among the entities of the round.
    entities: Vec<usize>,
}

/// An entity whose lock a transaction of the group writes.
pub(super) struct Written {
    pub(super) entity: usize,
    pub(super) has_changes: bool,
    /// The position of that transaction in the group.
    pub(super) position: u64,
    /// The size of its changes, of all entities.
    pub(super) bytes: usize,
}

#[derive(Default)]
pub(super) struct Group {
    parts: Vec<Part>,
}

impl Group {
    fn is_continued_by(&self, decided: &Decided) -> bool {
        self.parts.last().is_some_and(|Part { decided: last, .. }| {
            last.subject.members == decided.subject.members && last.is_plain() && decided.is_plain()
        })
    }

    /// An upper bound for what a decision adds to the size of the group.
    pub(super) fn growth(&self, decided: &Decided) -> usize {
        if !decided.has_transactions() {
            return 0;
        }
        let changes: usize =
            decided.changes.iter().map(|(_, data)| CHANGE_BYTES + data.len()).sum();
        if self.is_continued_by(decided) {
            return changes;
        }
        let members = &decided.subject.members;
        let kinds = BTreeSet::from_iter(members.iter().map(|member| &*member.kind));
        let attached = decided.attachments.iter().flat_map(|it| it.draft().members());
        let trace = decided.trace.iter().map(|(name, text)| LOCK_BYTES + name.len() + text.len());
        let record = RECORD_BYTES + trace.sum::<usize>();
        let is_number = |key: &str| key.starts_with(|it: char| it == '-' || it.is_ascii_digit());
        changes
            + kinds.iter().map(|kind| record + kind.len()).sum::<usize>()
            + members.iter().map(|member| LOCK_BYTES + member.key.len()).sum::<usize>()
            + members.iter().filter(|member| is_number(&member.key)).count() * ALIAS_BYTES
            + attached.map(|draft| record + encoded_bytes(draft)).sum::<usize>()
            + decided.names.len() * 2 * LOCK_BYTES
            + decided.answer.as_ref().map_or(0, |answer| LOCK_BYTES + answer.len())
    }

    /// Adds a decision. `entities` has the index of each member among the entities of the round.
    pub(super) fn push(&mut self, decided: Decided, entities: Vec<usize>) {
        let continues = self.is_continued_by(&decided);
        match self.parts.last_mut().filter(|_| continues) {
            Some(last) => last.decided.changes.extend(decided.changes),
            None => self.parts.push(Part { decided, entities }),
        }
    }

    /// The entities whose types may get a transaction, as indexes among the entities of the round.
    pub(super) fn entities(&self) -> BTreeSet<usize> {
        let changed = |part: &Part| {
            Vec::from_iter(part.decided.changes.iter().map(|(member, _)| part.entities[*member]))
        };
        let firsts = self.parts.iter().map(|part| part.entities[0]);
        self.parts.iter().flat_map(changed).chain(firsts).collect()
    }

    /// The locks of the entities that get changes.
    pub(super) fn changed_locks(&self) -> Vec<PartitionLocalLock> {
        let decisions = self.parts.iter().map(|part| &part.decided);
        decisions
            .flat_map(|it| it.changes.iter().map(|(member, _)| it.subject.members[*member].lock))
            .collect()
    }

    /// Returns the transactions, if there are any.
    pub(super) fn into_request(self) -> (Option<AppendRequest>, Vec<Written>) {
        let is_shared = self.parts.len() > 1;
        let mut written = Vec::new();
        let mut position = 0;
        let requests = self.parts.into_iter().map(|part| {
            let mut request = part.into_request(position, &mut written);
            position += request.draft.members().count() as u64;
            if is_shared {
                label_parts(&mut request.draft);
            }
            request
        });
        (requests.reduce(AppendRequest::followed_by), written)
    }
}

impl Part {
    /// Takes the position of its first transaction in the group.
    fn into_request(self, start: u64, written: &mut Vec<Written>) -> AppendRequest {
        let condition = self.decided.condition();
        let Decided { subject, changes, attachments, names, answer, trace } = self.decided;
        let kinds = subject.by_kind();
        // For each member, the index of its kind, and the header of its changes.
        let mut places = vec![(0, 0); subject.members.len()];
        for (kind, members) in kinds.iter().enumerate() {
            (0..).zip(members).for_each(|(header, member)| places[*member] = (kind, header));
        }
        let mut batches = vec![(Batch::new(), 0); kinds.len()];
        let mut is_changed = vec![false; places.len()];
        for (member, data) in &changes {
            is_changed[*member] = true;
            let (kind, header) = places[*member];
            batches[kind].0.push(header, data);
            batches[kind].1 += CHANGE_BYTES + data.len();
        }
        let is_decorated = attachments.as_ref().is_some_and(Attachments::is_decorated);
        let (mut first, attached) =
            attachments.map(|it| it.into_drafts(subject.first_kind())).unzip();
        let mut drafts = Vec::new();
        for (members, (batch, bytes)) in kinds.iter().zip(batches) {
            let own = first.take();
            if bytes == 0 && !(is_decorated && own.is_some()) {
                continue;
            }
            let position = start + drafts.len() as u64;
            written.extend(members.iter().map(|it| Written {
                entity: self.entities[*it],
                has_changes: is_changed[*it],
                position,
                bytes,
            }));
            drafts.push(match own {
                Some(own) => Draft { data: batch.into(), ..own },
                None => {
                    let keys = members
                        .iter()
                        .map(|it| (&*subject.members[*it].key, subject.members[*it].lock));
                    format::changing_locked(&subject.members[members[0]].kind, keys, batch).draft
                }
            });
        }
        drafts.extend(attached.into_iter().flatten());
        let requests = drafts.into_iter().map(|draft| {
            // A transaction keeps a trace that the application has given it.
            let has_own = trace.iter().any(|(name, _)| draft.labels.get(name).is_some());
            let request = AppendRequest { draft, ..AppendRequest::default() };
            let labels = trace.iter().filter(|_| !has_own);
            labels.fold(request, |request, (name, text)| request.label(name, text))
        });
        let mut request =
            requests.reduce(AppendRequest::followed_by).expect("a part has a transaction");
        // The condition may have been on the first transaction, which is left out if it has nothing else.
        if !is_decorated && !changes.iter().any(|(member, _)| places[*member].0 == 0) {
            condition.iter().for_each(|query| request.draft.labels.add_condition(query));
        }
        request::naming(request, &names, answer)
    }
}

/// The size of one transaction, without those that precede it in its group.
fn encoded_bytes(Draft { header, locks, labels, data }: &Draft) -> usize {
    let req_id = ReqId {
        client: ClientId(0),
        generation: Generation(0),
        partition: PartitionId(0),
        sequence: 0,
    };
    NewRecord { req_id, header: *header, computed_at: Mark::NONE, locks, labels, data }
        .encoded_bytes()
}

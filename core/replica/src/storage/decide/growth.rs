//! The replica's side of normal operation, after it has joined a session: appends, membership changes, trims and
//! repairs.

use waltz_io::journal::{Entry, EntryHead};
use waltz_protocol::id::{IdRange, Mark, SessionId, TransactionId};
use waltz_protocol::log::SetChange;
use waltz_protocol::planted::Planted;
use waltz_protocol::record::Run;
use waltz_protocol::wire::ReplicaAnswer;

use super::{Decision, Hosted, Refusal};
use crate::planted::ReplicaBug;
use crate::storage::ranges::{RangeMap, named_ranges};

impl Hosted {
    /// Handles `Change`: appends the next change of the replica set. Idempotent.
    pub(super) fn on_change(
        &self,
        session: SessionId,
        change: SetChange,
    ) -> Result<Decision, Refusal> {
        if self.adopted.is_none() {
            self.check_joined(session)?;
        }
        let own = self.replica.summary();
        let at = change.position();
        if let Some(known) = own.set_at(change.version) {
            return match *known == change {
                true => Ok(Decision::answer(ReplicaAnswer::Changed { at })),
                false => Err(Refusal::OtherChange { version: change.version }),
            };
        }
        let adopted = self.adopted.as_ref();
        let chosen = adopted.is_some_and(|chosen| chosen.sets.contains(&change))
            && change.session >= own.latest_session();
        let fresh = self.replica.joined(session) && change.session == Some(session);
        if !(chosen || fresh) || !change.replicas.is_sound() {
            return Err(Refusal::NotChosenChange { version: change.version });
        }
        if change.at != own.last || !change.version.follows(own.set().version) {
            return Err(Refusal::ChangeElsewhere { at, own: own.position() });
        }
        let head = EntryHead::Change { partition: self.replica.partition(), change };
        Ok(Decision::control(Some(head), Some(ReplicaAnswer::Changed { at })))
    }

    /// Handles `Append`: stores the records of `run` that the log lacks. The acknowledgement names the run's end even
    /// if the log is longer, so that a delayed request from a lost connection does not give the server an unexpected
    /// answer.
    pub(super) fn on_append(&self, run: &Run, committed: Mark) -> Result<Decision, Refusal> {
        let before = self.replica.last();
        if before.includes(run.first)
            && self.replica.summary().session_at(run.first) != Some(run.session)
        {
            return Err(Refusal::OtherSession { first: run.first });
        }
        let end = before.max(run.last());
        let low_water = self.replica.low_water().max(committed.min(end));
        let entry = self.unknown_part(run, low_water).or_else(|| self.raised(low_water));
        let acked = ReplicaAnswer::Acked { last: run.last() };
        Ok(Decision::Durably { entry, answer: Some(acked) })
    }

    pub(super) fn on_commit(
        &self,
        session: SessionId,
        committed: Mark,
    ) -> Result<Decision, Refusal> {
        self.check_joined(session)?;
        let entry = self.raised(committed.min(self.replica.last()));
        Ok(Decision::Durably { entry, answer: None })
    }

    /// Handles `Trim`, but never beyond the low-water mark. The replica must have adopted the session's log or joined
    /// the session.
    pub(super) fn on_trim(
        &self,
        session: SessionId,
        start: Mark,
        planted: Planted,
    ) -> Result<Decision, Refusal> {
        if self.adopted.is_none() {
            self.check_joined(session)?;
        }
        let start = start.min(self.replica.trimmable(planted));
        let head = EntryHead::Trim { partition: self.replica.partition(), start };
        let entry = (start > self.replica.summary().start).then_some(head);
        Ok(Decision::control(entry, None))
    }

    /// Handles `Repair`: stores a new copy of unreadable records. Ids that the log no longer has are ignored. Only the
    /// span from the first to the last unreadable record is written.
    pub(super) fn on_repair(
        &self,
        session: SessionId,
        mut run: Run,
        planted: Planted,
    ) -> Result<Decision, Refusal> {
        let own = self.replica.summary();
        if self.adopted.is_none() {
            self.check_joined(session)?;
        }
        let kept = own.start.next();
        let last = own.last.min(run.last());
        if let Some(part) = run.slice(kept, last) {
            let wrote = own.session_at(part.first);
            if planted.has(ReplicaBug::RepairUnchecked) {
                run.session = wrote.unwrap_or(run.session);
            }
            let same = |id: TransactionId| own.session_at(id) == Some(run.session);
            if !same(part.first) || !part.last().id().is_some_and(same) {
                return Err(Refusal::OtherSession { first: part.first });
            }
        }
        let mut left = self.unrepaired();
        let wanted = self.lost_part(&run, &left);
        if let Some(part) = &wanted {
            left.remove(IdRange {
                first: part.first,
                last: TransactionId(part.last().count() - 1),
            });
        }
        let entry = wanted.map(|Run { session, first, count, bytes, .. }| {
            let partition = self.replica.partition();
            Entry { head: EntryHead::Repair { partition, session, first, count }, body: bytes }
        });
        let ranges = named_ranges(&left);
        Ok(Decision::Durably { entry, answer: Some(ReplicaAnswer::Damaged { ranges }) })
    }

    /// The slice of `run` from its first to its last record in `lost`.
    fn lost_part(&self, run: &Run, lost: &RangeMap<()>) -> Option<Run> {
        let mut within = lost.clone();
        within.cut(run.last());
        within.trim(Mark::before(run.first));
        let (first, _) = within.iter().next()?;
        let (last, _) = within.iter().last()?;
        run.slice(first.first, Mark::at(last.last))
    }
}

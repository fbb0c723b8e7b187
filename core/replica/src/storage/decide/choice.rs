//! The replica's side of a view change: it adopts the log that the new session has chosen, truncates what differs,
//! copies the missing records, and joins the session once the logs are equal.

use waltz_io::journal::EntryHead;
use waltz_protocol::id::{Mark, Position, SessionId};
use waltz_protocol::log::LogSummary;
use waltz_protocol::planted::Planted;
use waltz_protocol::record::Run;
use waltz_protocol::wire::ReplicaAnswer;

use super::{Decision, Hosted, Refusal};
use crate::planted::ReplicaBug;
use crate::storage::ranges::named_ranges;

impl Hosted {
    /// Handles `Adopt`: truncates exactly the suffix that differs from the chosen log.
    ///
    /// The replica instead discards its log and restarts at the chosen log's start if it ends before that start, or if
    /// it has committed records that a recovery by force abandoned. A replica that has already joined truncates
    /// nothing: it reports how much of the chosen log it has, and continues from there.
    ///
    /// A session may send its chosen log again, possibly extended. A shorter one is a delayed message, and is refused.
    /// So is a log from before the replica was emptied, which may lack records that the replica had acknowledged.
    pub(super) fn on_adopt(
        &mut self,
        session: SessionId,
        chosen: LogSummary,
        planted: Planted,
    ) -> Result<Decision, Refusal> {
        let latest = chosen.latest_session();
        let goal = chosen.position();
        if !chosen.is_sound() || latest > Some(session) {
            return Err(Refusal::Unsound);
        }
        if self.adopted.as_ref().is_some_and(|before| goal < before.position())
            || Some(goal.version) < self.replica.emptied_at()
        {
            return Err(Refusal::Late);
        }
        if self.has_given_up(&chosen) {
            return Err(Refusal::GivenUp);
        }
        let own = self.replica.summary();
        let Some(keep) = own.common(&chosen) else {
            return self.on_other_start(session, chosen);
        };
        if self.replica.joined(session) {
            if keep != own.position().min(goal) {
                return Err(Refusal::AlreadyJoined);
            }
            self.adopted = Some(Box::new(chosen));
            return Ok(self.adopted(keep, None));
        }
        self.check_choice(&chosen)?;
        // After a fork, consumers and the archive may need again what this replica has trimmed.
        if self.adopted.is_none() && own.start > chosen.start && self.is_given_up(&chosen) {
            return Ok(self.start_over(chosen));
        }
        let low_water = self.replica.low_water();
        if keep.last < low_water {
            if self.is_given_up(&chosen) {
                return Ok(self.start_over(chosen));
            }
            return Err(Refusal::BelowLowWater { keep: keep.last, low_water });
        }
        let keep = match planted.has(ReplicaBug::CutToLowWater) {
            true => own.position_at(keep.last.min(low_water.max(own.start))).min(keep),
            false => keep,
        };
        let keeps_tail = planted.has(ReplicaBug::KeepLongerTail) && keep == goal;
        let partition = self.replica.partition();
        let differs = own.position() > keep && !keeps_tail;
        let cut = differs.then_some(EntryHead::Cut { partition, keep });
        self.adopted = Some(Box::new(chosen));
        match planted.has(ReplicaBug::JoinAnywhere) {
            true => Ok(self.adopted(goal, cut)),
            false => Ok(self.adopted(keep, cut)),
        }
    }

    /// Handles a chosen log that shares no retained position with the replica's log. The replica's log then ends before
    /// the chosen log's start, so each of its records was either trimmed from the chosen log or never committed.
    fn on_other_start(
        &mut self,
        session: SessionId,
        chosen: LogSummary,
    ) -> Result<Decision, Refusal> {
        let low_water = self.replica.low_water();
        let start = chosen.start;
        let has_joined = self.replica.normal().is_some() && self.replica.emptied_at().is_none();
        let fresh = self.replica.last() == Mark::NONE && !has_joined;
        let has_more = low_water > start || !fresh && start == Mark::NONE;
        if has_more && !self.is_given_up(&chosen) {
            return Err(Refusal::BelowLowWater { keep: start, low_water });
        }
        match self.replica.joined(session) {
            true if self.replica.last() >= start => return Err(Refusal::AlreadyJoined),
            true => {}
            false => self.check_choice(&chosen)?,
        }
        Ok(self.start_over(chosen))
    }

    /// Whether a recovery by force has superseded this replica's log, which means that `chosen` has a higher fork.
    fn is_given_up(&self, chosen: &LogSummary) -> bool {
        chosen.set().version.fork() > self.replica.summary().set().version.fork()
    }

    /// Whether this replica has joined a log with a higher fork than `chosen`. Nodes that a recovery by force abandoned
    /// may return and open higher sessions among themselves, unaware of what was committed here.
    fn has_given_up(&self, chosen: &LogSummary) -> bool {
        let fork = chosen.set().version.fork();
        let normal = self.replica.normal();
        let later = self.replica.summary().sets.iter().find(|set| set.version.fork() > fork);
        later.is_some_and(|set| set.session.is_some() && set.session <= normal)
    }

    /// Discards the replica's log, and restarts it at the start of the chosen log.
    fn start_over(&mut self, chosen: LogSummary) -> Decision {
        let partition = self.replica.partition();
        let base = chosen.base();
        let at = base.position();
        self.adopted = Some(Box::new(chosen));
        let adopted = ReplicaAnswer::Adopted { at, damaged: Vec::new() };
        Decision::control(Some(EntryHead::Reset { partition, base }), Some(adopted))
    }

    /// Checks that a repeated `Adopt` has the same log as before, possibly extended or trimmed. A session chooses only
    /// once.
    fn check_choice(&self, chosen: &LogSummary) -> Result<(), Refusal> {
        let Some(before) = &self.adopted else { return Ok(()) };
        let is_told_again = match before.common(chosen) {
            Some(at) => at == before.position(),
            None => before.last < chosen.start,
        };
        if is_told_again { Ok(()) } else { Err(Refusal::OtherChoice) }
    }

    fn adopted(&self, at: Position, change: Option<EntryHead>) -> Decision {
        let mut damaged = self.unrepaired();
        damaged.cut(at.last);
        let damaged = named_ranges(&damaged);
        Decision::control(change, Some(ReplicaAnswer::Adopted { at, damaged }))
    }

    /// Handles `Copy`: appends the records of the chosen log that the replica lacks, under the session that first wrote
    /// them.
    pub(super) fn on_copy(
        &self,
        session: SessionId,
        run: &Run,
        planted: Planted,
    ) -> Result<Decision, Refusal> {
        let chosen = self.adopted.as_ref().ok_or(Refusal::NotAdopted)?;
        let own = self.replica.summary();
        let change = chosen.change_after(own.set().version);
        if let Some(change) = change.filter(|change| run.last() > change.at) {
            return Err(Refusal::ChangeFirst { version: change.version, at: change.at });
        }
        let wrote = |id| chosen.session_at(id) == Some(run.session);
        // If the replica has joined and appended since, its log has gone beyond the chosen log.
        let follows = Some(run.session) >= own.latest_session();
        if !wrote(run.first) || !run.last().id().is_some_and(wrote) || !follows {
            return Err(Refusal::NotChosen { first: run.first });
        }
        let mut run = run.clone();
        if planted.has(ReplicaBug::CopyAsOwn) {
            run.session = session;
        }
        let entry = self.unknown_part(&run, self.replica.low_water());
        let copied = ReplicaAnswer::Copied { last: run.last() };
        Ok(Decision::Durably { entry, answer: Some(copied) })
    }

    /// Handles `Join`: joins the session if the replica's log equals the chosen log and has no unrepaired damage.
    /// Idempotent.
    pub(super) fn on_join(
        &mut self,
        session: SessionId,
        at: Position,
        planted: Planted,
    ) -> Result<Decision, Refusal> {
        let own = self.replica.summary().position();
        if self.replica.joined(session) {
            if at > own {
                return Err(Refusal::JoinElsewhere { at, own, chosen: own });
            }
            self.adopted = None;
            return Ok(Decision::answer(ReplicaAnswer::Joined));
        }
        let chosen = self.adopted.as_ref().ok_or(Refusal::NotAdopted)?.position();
        let equals = at == own
            || at < own && planted.has(ReplicaBug::KeepLongerTail)
            || planted.has(ReplicaBug::JoinAnywhere);
        if at != chosen || !equals {
            return Err(Refusal::JoinElsewhere { at, own, chosen });
        }
        if let Some((first, ())) = self.unrepaired().iter().next() {
            return Err(Refusal::Damaged { first });
        }
        let head = EntryHead::Join { partition: self.replica.partition(), session };
        Ok(Decision::control(Some(head), Some(ReplicaAnswer::Joined)))
    }
}

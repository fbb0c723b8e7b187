//! Submits an agent's queued metadata edits to the coordinator, and reports their results and timeouts.

use waltz_io::Context;
use waltz_protocol::cluster::OperatorRefusal;
use waltz_protocol::coordinator::{CoordinatorRefusal, ToCoordinator, Versioned};
use waltz_protocol::id::LogId;
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;
use waltz_protocol::version::Version;

use super::pending::Pending;
use super::{Agent, AgentEvent, RETRY};
use crate::metadata::edit_queue::Folded;
use crate::metadata::{Edit, EditId, Name, Receipt};

impl Agent {
    /// Wants a change recorded. It outlives the connection; without a deadline it waits for as
    /// long as it takes. [`AgentEvent::Edited`] follows.
    ///
    /// # Errors
    /// When too many changes wait already.
    pub fn edit(&mut self, edit: Edit, deadline: Option<Time>) -> Result<EditId, OperatorRefusal> {
        let id = self.edits.add(edit, deadline)?;
        self.is_stirred = true;
        Ok(id)
    }

    /// As [`Self::edit`], for an edit of an admin request. With a receipt, the request takes effect at most once, and
    /// succeeds if an earlier attempt has taken effect.
    ///
    /// # Errors
    /// When too many changes wait already.
    pub fn edit_for_request(
        &mut self,
        edit: Edit,
        deadline: Time,
        receipt: Option<Receipt>,
    ) -> Result<EditId, OperatorRefusal> {
        let is_upgraded =
            self.mirror.directory.entries.protocol.get(&()) >= Some(&Version::RELEASE_0_2);
        let id = self.edits.add_of_request(edit, deadline, receipt.filter(|_| is_upgraded))?;
        self.is_stirred = true;
        Ok(id)
    }

    /// Whether the metadata shows that the request with this receipt has taken effect.
    pub fn has_receipt(&self, receipt: Receipt) -> bool {
        self.mirror.receipts(receipt.key).contains(&receipt.id)
    }

    /// Begins a linearizable read on behalf of a log. [`AgentEvent::Edited`] follows, and reports success once the
    /// directory has every write of this key that was acknowledged before the call. Nothing is written.
    ///
    /// # Errors
    /// When too many changes and reads wait already.
    pub fn read(
        &mut self,
        name: Name,
        log: LogId,
        deadline: Time,
    ) -> Result<EditId, OperatorRefusal> {
        let id = self.edits.add_read(name, log, deadline)?;
        self.is_stirred = true;
        Ok(id)
    }

    /// Ends the reads that this value confirms. An external coordinator's answer can overtake its watch. The reads
    /// then stay queued, and ask again.
    pub(super) fn on_value(
        &mut self,
        request: u64,
        current: Option<Versioned>,
        events: &mut Vec<AgentEvent>,
    ) {
        let Some(Pending { write, edits, .. }) = self.in_flight.end(request) else { return };
        let known = self.mirror.revision(write.name());
        if current.map_or(known.is_none(), |current| known >= Some(current.revision)) {
            edits.into_iter().for_each(|edit| self.end_edit(edit, Ok(()), events));
        }
    }

    pub(super) fn on_refused(
        &mut self,
        cx: &mut Context<'_>,
        request: Option<u64>,
        reason: CoordinatorRefusal,
        events: &mut Vec<AgentEvent>,
    ) {
        cx.report(Level::Error, None, format!("the coordinator refused a request: {reason}"));
        let Some(request) = request else { return self.prolonged.refused() };
        let Some(pending) = self.in_flight.end(request) else { return };
        self.paused.insert(pending.write.name(), cx.now + RETRY);
        for edit in pending.edits {
            let reason = format!("the coordinator rejected the write: {reason}");
            self.end_edit(edit, Err(OperatorRefusal::Refused { reason }), events);
        }
    }

    /// Tells how an edit ended, unless it was given up before.
    pub(super) fn end_edit(
        &mut self,
        edit: EditId,
        result: Result<(), OperatorRefusal>,
        events: &mut Vec<AgentEvent>,
    ) {
        if self.edits.end(edit) {
            events.push(AgentEvent::Edited { edit, result });
        }
    }

    /// Ends the edits of a key that need nothing or can't be made, and asks for the others.
    pub(super) fn propose_edits(
        &mut self,
        cx: &mut Context<'_>,
        name: Name,
        out: &mut Vec<ToCoordinator>,
        events: &mut Vec<AgentEvent>,
    ) {
        let is_known = !self.in_flight.has(name) && self.mirror.is_readable(name);
        if !is_known {
            return;
        }
        for edit in self.edits.made_before(self.mirror.receipts(name)) {
            self.end_edit(edit, Ok(()), events);
        }
        let Folded { write, made, refused } = self.edits.fold(name, &self.mirror.directory.entries);
        for (edit, refusal) in refused {
            self.end_edit(edit, Err(refusal), events);
        }
        match write {
            Some(write) => self.propose(cx, write, made, out),
            None => made.into_iter().for_each(|edit| self.end_edit(edit, Ok(()), events)),
        }
    }

    /// Gives up the edits whose time is over.
    pub(super) fn expire_edits(&mut self, now: Time, events: &mut Vec<AgentEvent>) {
        for edit in self.edits.expire(now) {
            let result = Err(OperatorRefusal::NoCoordinator);
            events.push(AgentEvent::Edited { edit, result });
        }
    }
}

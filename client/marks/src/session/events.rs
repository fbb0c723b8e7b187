//! Remembers the [`Events`] of all releases that use the database, so that none of them loses an event.
//!
//! Each event has a row in the marks table, which says whether the database applies it or has passed it. The first
//! instance to insert the row decides:
//!
//! | the row says | an instance that applies the event | an instance that would pass it |
//! |---|---|---|
//! | nothing yet | inserts *applied* before its feeds start | inserts *passed*, in the transaction that passes it |
//! | applied | starts | waits for a newer instance. If it has retired the event, it changes the row to *passed* |
//! | passed | does not start. If it has confirmed the event, it changes the row to *applied* | passes it |
//!
//! The item `*` has such a row too, which counts for every event. An instance reads the rows in each database transaction
//! that passes an event, so it relies on nothing that a restore or another release may have changed.
//!
//! The row's partition number is [hashed](crate::table::rows_for) from the event. In the place of a mark it has a number
//! with bit 62 set, 60 bits of the event's hash above bit 0, and bit 0 set for *applied*.

use std::collections::BTreeSet;
use std::ops::ControlFlow::{self, Break, Continue};
use std::ops::Range;

use waltz_core_client::read_model::{RESOLVED_ERASURE, kind_of_event};
use waltz_core_client::{EventHash, Events, TrialReply, TrialRequest};
use waltz_protocol::id::PartitionId;

use super::{Session, Setback};
use crate::error::{DeclarationError, Error};
use crate::planted::MarksBug;
use crate::skipped::Selection;
use crate::statement::{Layout, Purpose};
use crate::table::rows_for;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Passed = 0,
    Applied = 1,
}

/// An event's row, or the free one that it would get.
#[derive(Debug, Clone, Copy)]
struct Row {
    event: EventHash,
    number: PartitionId,
    state: Option<State>,
}

/// The rows that a batch has to change to *passed*, each with the first offset of its event.
#[derive(Debug, Default)]
pub(super) struct Unrecorded(Vec<(usize, Row)>);

impl Unrecorded {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn value_of(EventHash(hash): EventHash, state: State) -> i64 {
    (1 << 62 | hash >> 4 << 1 | state as u64).cast_signed()
}

impl<E> Session<E> {
    /// Records the applied events, on a connection in autocommit mode.
    pub(super) async fn register_events(
        &mut self,
        layout: Layout,
        events: &Events,
    ) -> Result<(), Setback<E>> {
        let mut missing = Vec::new();
        // A release that can't start records none of its events, because older instances would wait at them.
        for (event, is_confirmed) in events.applied() {
            let row = self.find_event(layout, EventHash::of(event)).await?;
            if row.state == Some(State::Passed)
                && !is_confirmed
                && !self.options().planted.has(MarksBug::DeclarePassedEvent)
            {
                let passed = match kind_of_event(event) {
                    Some(kind) => DeclarationError::PassedKind(kind.to_owned()),
                    None => DeclarationError::PassedEvent(event.to_owned()),
                };
                return Err(Error::from(passed).into());
            }
            missing.extend((row.state != Some(State::Applied)).then_some(row));
        }
        for row in missing {
            match self.store_event(layout, row, State::Applied).await {
                // Another instance may have been first, which the next attempt reads.
                Err(Setback::Final(_))
                    if self.find_event(layout, row.event).await?.state.is_some()
                        && row.state.is_none() =>
                {
                    return Err(Setback::transient(
                        "the row of an event was inserted concurrently",
                    ));
                }
                stored => stored?,
            }
        }
        Ok(())
    }

    /// Whether a restore, or a release that has retired an event, has undone [`Self::register_events`].
    pub(super) async fn has_lost_events(&mut self, layout: Layout) -> Result<bool, Setback<E>> {
        let events = self.instance.events.clone();
        for (event, _) in events.iter().flat_map(Events::applied) {
            if self.find_event(layout, EventHash::of(event)).await?.state != Some(State::Applied) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the rows of the events that a batch would pass at `offsets`. Breaks with the first offset that it must not
    /// pass, and why.
    pub(super) async fn find_passed_events(
        &mut self,
        layout: Layout,
        selection: &Selection,
        offsets: Range<usize>,
    ) -> Result<ControlFlow<(usize, Error<E>), Unrecorded>, Setback<E>> {
        let mut unrecorded = Unrecorded::default();
        let Some(events) = self.instance.events.clone() else { return Ok(Continue(unrecorded)) };
        let mut checked = BTreeSet::new();
        for (offset, event) in selection.passed_in(offsets) {
            let Some(event) = event else {
                return Ok(Break((offset, DeclarationError::NoEvent.into())));
            };
            for item in events.items_of(event) {
                if !checked.insert(item) {
                    continue;
                }
                let row = self.find_event(layout, EventHash::of(item)).await?;
                match row.state {
                    Some(State::Passed) => {}
                    Some(State::Applied)
                        if self.options().planted.has(MarksBug::PassNewerEvent) => {}
                    Some(State::Applied) if !events.is_retired(item) => {
                        let newer = match kind_of_event(item) {
                            Some(kind) => DeclarationError::NewerKind(kind.to_owned()),
                            None if item == RESOLVED_ERASURE => DeclarationError::NewerErasures,
                            None => DeclarationError::NewerEvent(item.to_owned()),
                        };
                        return Ok(Break((offset, newer.into())));
                    }
                    _ => unrecorded.0.push((offset, row)),
                }
            }
        }
        Ok(Continue(unrecorded))
    }

    /// Records the events as passed that precede the offset `end`, at which the batch has stopped.
    pub(super) async fn record_passed_events(
        &mut self,
        layout: Layout,
        Unrecorded(rows): Unrecorded,
        end: usize,
    ) -> Result<(), Setback<E>> {
        for (_, row) in rows.into_iter().filter(|(offset, _)| *offset < end) {
            self.store_event(layout, row, State::Passed).await?;
        }
        Ok(())
    }

    /// Warns of the erasures and repairs that a committed batch has passed, although the service has not ignored them.
    pub(super) async fn report_passed_corrections(
        &mut self,
        partition: PartitionId,
        selection: &Selection,
        offsets: Range<usize>,
    ) {
        let Some(events) = self.instance.events.clone() else { return };
        let passed = selection.passed_in(offsets).into_iter().filter_map(|(_, event)| event);
        for event in BTreeSet::from_iter(passed.filter(|event| events.is_silent_on(event))) {
            self.warn(format!(
                "partition {partition}: the database has passed a transaction with the event {event:?}, which it has not \
                 declared. Declare \"{event}:ignored\" if that concerns none of its tables, or else declare \"{event}\" and \
                 rebuild the database. Until then, the service may refuse to start"
            ))
            .await;
        }
    }

    /// Whether the database has recorded as passed all events that the trial has passed since the last call. A trial
    /// leaves any other event to a batch.
    pub(super) async fn may_trial_pass_events(
        &mut self,
        layout: Layout,
    ) -> Result<bool, Setback<E>> {
        while let TrialReply::Event(event) =
            self.port.ask_client(TrialRequest::NextPassedEvent).await
        {
            if self.find_event(layout, event).await?.state != Some(State::Passed)
                && !self.options().planted.has(MarksBug::TrialPassesNewerEvent)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn find_event(&mut self, layout: Layout, event: EventHash) -> Result<Row, Setback<E>> {
        for number in rows_for(&format!("event {:016x}", event.0)) {
            let Some(stored) = self.read(layout, number).await? else {
                return Ok(Row { event, number, state: None });
            };
            let is_stored =
                |state: &State| value_of(event, *state).cast_unsigned() == stored.mark.count();
            if let Some(state) = [State::Passed, State::Applied].into_iter().find(is_stored) {
                return Ok(Row { event, number, state: Some(state) });
            }
        }
        unreachable!("the rows of a key don't end")
    }

    /// Fails with a transient error if the row has changed since it was read.
    async fn store_event(
        &mut self,
        layout: Layout,
        row: Row,
        state: State,
    ) -> Result<(), Setback<E>> {
        let stored = |state| layout.encode(value_of(row.event, state));
        let partition = row.number;
        let change = match row.state {
            None => Purpose::Insert { partition, mark: stored(state) },
            Some(before) => Purpose::Claim {
                partition,
                from: Some(stored(before)),
                to: stored(state),
                log: None,
            },
        };
        // Another instance may have stored the same.
        if self.execute("record an event in the marks table", layout, change).await?.count == 1
            || self.find_event(layout, row.event).await?.state == Some(state)
        {
            return Ok(());
        }
        Err(Setback::transient("the row of an event changed concurrently"))
    }
}

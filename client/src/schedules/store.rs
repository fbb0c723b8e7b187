//! Reads a schedule from one partition, and appends changes to it.

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::query::Query;
use waltz_protocol::time::WallTime;

use super::format::{KEY, Name, Phase, State, deadline_of, time_of_run};
use super::machine::Stored;
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::context::AppendRequest;
use crate::values::envelope::TIMER;
use crate::values::error::AppendError;
use crate::values::transaction::Transaction;
use crate::workers::WorkerError;
use crate::workers::chains::{Appender, ChainView};

/// A schedule and its worker at one mark.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) view: ChainView,
    pub(super) stored: Option<Stored>,
    /// The client's date, unless the log has a later one.
    pub(super) now: WallTime,
}

/// The records that make a change conflict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conflicts {
    Changes,
    ChangesAndRuns,
}

#[derive(Clone, Copy)]
pub(super) struct Store<'a> {
    pub(super) client: &'a Client,
    pub(super) name: Name<'a>,
    pub(super) partition: PartitionId,
}

impl Store<'_> {
    async fn newest(
        &self,
        query: Query,
        range: HistoryOptions,
    ) -> Result<Option<Transaction>, WorkerError> {
        let options = range.newest_first().limit(1);
        Ok(self.client.retained_history(self.partition, &query, options).await?.transactions.pop())
    }

    pub(super) async fn newest_timer(
        &self,
        range: HistoryOptions,
    ) -> Result<Option<Transaction>, WorkerError> {
        self.newest(self.name.timer_query().event(TIMER), range).await
    }

    /// Reads the schedule at the log's end.
    pub(super) async fn load(&self) -> Result<Snapshot, WorkerError> {
        self.read(ChainView::load(self.client, self.name.0, self.partition, KEY).await?).await
    }

    /// Reads the schedule at the mark of a view.
    pub(super) async fn read(&self, view: ChainView) -> Result<Snapshot, WorkerError> {
        let range = HistoryOptions::new().upto(view.mark);
        let stored = match self.newest_timer(range.clone()).await? {
            Some(timer) => Some(
                self.interpret(&timer, view.timer == Some(timer.id()), view.has_started, range)
                    .await?,
            ),
            None => None,
        };
        let written = stored.as_ref().map(|stored| stored.written).unwrap_or_default();
        Ok(Snapshot {
            now: self.client.clock().wall_time().max(view.time).max(written),
            view,
            stored,
        })
    }

    /// Reads the schedule for the job of a timer.
    pub(super) async fn read_fired(&self, timer: &Transaction) -> Result<Stored, WorkerError> {
        self.interpret(timer, true, true, HistoryOptions::new()).await
    }

    async fn interpret(
        &self,
        timer: &Transaction,
        is_unfinished: bool,
        has_started: bool,
        range: HistoryOptions,
    ) -> Result<Stored, WorkerError> {
        let written = timer.wall_time().unwrap_or_default();
        let deadline = is_unfinished.then(|| deadline_of(|name| timer.label(name), written));
        if let Some(state) = State::of(timer)?.filter(|_| is_unfinished) {
            return Ok(Stored { state, deadline, written, is_recorded: true });
        }
        // The timer's hold retains any later record, and a definition that was trimmed is recorded again.
        let record =
            self.newest(Query::new().lock(self.name.state_lock()), range.without_archive()).await?;
        let mut state = record.as_ref().map_or(Ok(None), State::of)?.unwrap_or_default();
        let is_recorded = record.as_ref().is_some_and(|record| record.id() >= timer.id());
        if !is_recorded {
            // A timer without a run is the first one of version 0.1.3. Otherwise the application has chosen its deadline.
            let is_computed = record.is_none() && has_started;
            let after = self.run_after(timer).await?.or(is_computed.then_some(written));
            state = State { phase: Phase::Active, after, author: WallTime(0), ..state };
        }
        Ok(Stored { state, deadline, written, is_recorded })
    }

    /// Returns the deadline of the run that was appended together with a timer.
    async fn run_after(&self, timer: &Transaction) -> Result<Option<WallTime>, WorkerError> {
        let mark = timer.id().mark();
        let query = Query::new().event(self.name.0);
        if self.client.end_of(self.partition).await? <= mark {
            return Ok(None);
        }
        let run =
            self.newest(query, HistoryOptions::new().after(mark).upto(mark.next().mark())).await?;
        Ok(run.filter(|run| run.label("triggered").is_none()).as_ref().and_then(time_of_run))
    }

    /// Appends a change that was computed at a mark. Returns false after a conflict.
    pub(super) async fn change(
        &self,
        record: AppendRequest,
        mark: Mark,
        conflicts: Conflicts,
    ) -> Result<bool, WorkerError> {
        let mut unless = Query::new().lock(self.name.change_lock());
        if conflicts == Conflicts::ChangesAndRuns {
            unless = unless.or(self.name.timer_query());
        }
        let record = record
            .append_lock(self.name.change_lock())
            .retries(u32::MAX)
            .timeout(self.client.connect_timeout);
        let appender = Appender::new(self.client, self.partition).await?;
        match appender.client().append_unless(self.partition, record, &unless, mark).await {
            Ok(_) => Ok(true),
            Err(AppendError::Conflict { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

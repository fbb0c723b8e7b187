//! Reads a schedule from one partition, and appends changes to it.

use waltz_protocol::id::PartitionId;
use waltz_protocol::query::Query;
use waltz_workers::queue::format::TIMER;
use waltz_workers::schedules::format::Name;
use waltz_workers::schedules::{ChainView, Snapshot, Stored};
use waltz_workers::{Append, Record};

use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::error::AppendError;
use crate::values::transaction::Transaction;
use crate::workers::WorkerError;
use crate::workers::chains::Appender;
use crate::workers::convert::{append_request, unreadable};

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
    ) -> Result<Option<Record>, WorkerError> {
        let options = range.newest_first().limit(1);
        let mut found = self.client.retained_history(self.partition, &query, options).await?;
        Ok(found.transactions.pop().map(Transaction::into_record))
    }

    pub(super) async fn newest_timer(
        &self,
        range: HistoryOptions,
    ) -> Result<Option<Record>, WorkerError> {
        self.newest(self.name.timer_query().event(TIMER), range).await
    }

    /// Reads the schedule at the log's end.
    pub(super) async fn load(&self) -> Result<Snapshot, WorkerError> {
        self.read(self.client.load_chain(self.name.0, self.partition).await?).await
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
        Ok(Snapshot::new(view, stored, self.client.clock().wall_time()))
    }

    /// Reads the schedule for the job of a timer.
    pub(super) async fn read_fired(&self, timer: &Record) -> Result<Stored, WorkerError> {
        self.interpret(timer, true, true, HistoryOptions::new()).await
    }

    async fn interpret(
        &self,
        timer: &Record,
        is_unfinished: bool,
        has_started: bool,
        range: HistoryOptions,
    ) -> Result<Stored, WorkerError> {
        let unreadable = |record| unreadable(self.partition, record);
        if let Some(stored) = Stored::of_timer(timer, is_unfinished).map_err(unreadable)? {
            return Ok(stored);
        }
        // The timer's hold retains any later record, and a definition that was trimmed is recorded again.
        let record =
            self.newest(Query::new().lock(self.name.state_lock()), range.without_archive()).await?;
        let mut stored = Stored::of_older_state(timer, is_unfinished, record.as_ref(), has_started)
            .map_err(unreadable)?;
        if !stored.is_recorded
            && let Some(run) = self.run_after(timer).await?
        {
            stored.set_origin(&run);
        }
        Ok(stored)
    }

    /// Returns the run that directly follows a timer, if there is one.
    async fn run_after(&self, timer: &Record) -> Result<Option<Record>, WorkerError> {
        let mark = timer.id().mark();
        if self.client.end_of(self.partition).await? <= mark {
            return Ok(None);
        }
        let next = HistoryOptions::new().after(mark).upto(mark.next().mark());
        self.newest(Query::new().event(self.name.0), next).await
    }

    /// Appends a change. Returns false after a conflict.
    pub(super) async fn change(
        &self,
        Append { request, unless, at }: Append,
    ) -> Result<bool, WorkerError> {
        let request =
            append_request(request).retries(u32::MAX).timeout(self.client.connect_timeout);
        let appender = Appender::new(self.client, self.partition).await?;
        match appender.client().append_unless(self.partition, request, &unless, at).await {
            Ok(_) => Ok(true),
            Err(AppendError::Conflict { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

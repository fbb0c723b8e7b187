//! Reads the database's mark: when a feed starts, and later to notice a database that went back.

use waltz_core_client::{Attachment, FeedStart, NotApplied, Start};
use waltz_protocol::id::Mark;

use super::{Applier, Feed, Searcher};
use crate::connection::driver::{Event, in_words};
use crate::connection::mark_checks::{Access, CheckRequest, Checked};
use crate::connection::{skipped_imports, undeclared};
use crate::values::error::CallbackError;
use crate::values::stall::{DatabaseWentBack, is_caused_by};

impl Applier {
    pub(super) async fn begin(&mut self, attachment: Attachment, handle: Searcher) {
        self.is_backlog_reported = false;
        let checks = &self.shared.mark_checks;
        let began = checks.begin(self.partition, Access::Start);
        let start = async {
            if !self.callbacks.imports_to_skip().is_empty()
                && let Some(searcher) = handle()
            {
                Box::pin(skipped_imports::settle(searcher, &*self.callbacks, self.partition))
                    .await?;
            }
            if let Some((events, searcher)) = self.shared.events.get().zip(handle()) {
                Box::pin(undeclared::check(searcher, events, self.partition)).await?;
            }
            let start = self.callbacks.feed_start(self.partition).await?;
            if let (Some(_), Start::After(mark)) = (self.shared.events.get(), start.start) {
                let hold = &self.shared.database_hold;
                let at = (mark, start.log);
                Box::pin(hold.on_feed_start(&*handle, &*self.callbacks, self.partition, at))
                    .await?;
                self.callbacks.on_backlog(self.partition, None);
                if let Some(history) = &mut self.history {
                    history.begin(attachment, start.log.is_some()).await?;
                }
            }
            Ok::<_, CallbackError>(start)
        };
        let start = match start.await {
            Ok(FeedStart { start: Start::Newest, .. }) if self.trials.is_some() => {
                Err("with trials, the feed has to start at the database's mark".into())
            }
            start => start,
        };
        checks.end(self.partition, start.is_ok().then_some(began));
        match &start {
            Ok(FeedStart { start: Start::After(mark), .. }) => {
                self.feed = Feed::Running(attachment);
                self.telemetry.high_water_mark.set(mark.count() as f64);
            }
            Ok(FeedStart { start: Start::Newest, .. }) => {
                self.feed = Feed::FromNewest;
                checks.unsupported(self.partition);
            }
            Err(_) => {}
        }
        self.shared.watches.follow(self.partition, start.as_ref().ok().and_then(|start| start.log));
        self.tell(Event::Began { attachment, start: start.map_err(|error| in_words(&error)) });
    }

    pub(super) async fn answer(&mut self, CheckRequest { since, done }: CheckRequest) {
        let outcome = match self.last_check {
            Some((began, outcome)) if began > since => outcome,
            _ if done.is_closed() => return,
            _ => self.check().await,
        };
        // The caller may have stopped waiting.
        let _ = done.send(outcome);
    }

    /// Compares the database's stored mark with what was applied, and has the feed restarted if the database is behind.
    async fn check(&mut self) -> Checked {
        let partition = self.partition;
        let shared = self.shared.clone();
        let (Feed::Running(attachment), Some(applied)) = (self.feed, shared.marks.of(partition))
        else {
            return if self.feed == Feed::FromNewest {
                Checked::Unsupported
            } else {
                Checked::Done
            };
        };
        let checks = &shared.mark_checks;
        let began = checks.begin(partition, Access::Check { began: self.timer.now() });
        let stored = async {
            if let Some(history) = &mut self.history {
                history.verify_if_ready().await?;
            }
            self.callbacks.stored_mark(partition).await
        };
        let stored = stored.await;
        let is_current = matches!(stored, Ok(Some(stored)) if stored >= applied);
        let outcome = match stored {
            Ok(Some(_)) if is_current => Checked::Done,
            Ok(Some(stored)) => {
                self.rewind(
                    attachment,
                    applied,
                    format!("its mark is {stored}, but {applied} was applied"),
                );
                Checked::Done
            }
            Err(error) if is_caused_by::<DatabaseWentBack>(&error) => {
                self.rewind(attachment, applied, in_words(&error));
                Checked::Done
            }
            Ok(None) => {
                checks.unsupported(partition);
                Checked::Unsupported
            }
            Err(error) => {
                if !matches!(self.last_check, Some((_, Checked::Failed)))
                    && shared.inspect(|_| ()).is_ok()
                {
                    tracing::warn!(%partition, %error, "flushes and jobs wait, because the database's mark can't be read");
                }
                checks.failed(partition, in_words(&error));
                Checked::Failed
            }
        };
        checks.end(partition, is_current.then_some(began));
        shared.progress.notify(partition);
        self.last_check = Some((began, outcome));
        outcome
    }

    /// Reports a database that went back to the machine, as a failed batch does.
    pub(super) fn rewind(&mut self, attachment: Attachment, mark: Mark, reason: String) {
        self.went_back();
        self.tell(Event::Applied {
            attachment,
            mark,
            failure: Some(NotApplied::WentBack(reason)),
            is_observing: false,
        });
    }

    pub(super) fn went_back(&mut self) {
        self.feed = Feed::Rewinding;
        self.shared.watches.went_back(self.partition);
        self.shared.mark_checks.went_back();
    }
}

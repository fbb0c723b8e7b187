//! `Reading`, the state machine that reads or compares tables.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use waltz_protocol::time::Time;

use super::catalog::{self, Table};
use super::comparison::{Comparison, Contents, compare_snapshots};
use super::equal_marks::open_at_equal_marks;
use super::gate::Gate;
use super::pairing::Pair;
use super::scope::Scope;
use super::source::{Channel, ReadStep, RowsError, Side, Source};
use crate::options::Options;

/// Reads tables, and ends with a `T`. It may be dropped at any step.
pub struct Reading<T> {
    rules: Pin<Box<dyn Future<Output = Result<T, RowsError>> + Send>>,
    channel: Channel,
}

impl Reading<Vec<Table>> {
    /// Lists the tables in `scope`. All steps are queries, on a connection that the driver already holds.
    pub fn tables(options: &Options, scope: Scope) -> Self {
        Self::new(options, |source| async move {
            scope.select(&catalog::read(&source, &scope.schemas()).await?, Side::Original)
        })
    }
}

impl Reading<Contents> {
    /// Reads all rows in `scope` into memory. All steps are queries, in a transaction that the driver already holds.
    pub fn contents(options: &Options, scope: Scope) -> Self {
        Self::new(options, |source| async move { Contents::read(&source, &scope).await })
    }
}

impl Reading<Comparison> {
    /// With the `gate` of the copy and a timeout, the comparison is made at equal marks.
    pub(crate) fn of_two(
        original: &Options,
        copy: Options,
        scope: Scope,
        gate: Option<(Gate, Duration)>,
    ) -> Self {
        Self::new(original, |original| async move {
            if original.options.dialect != copy.dialect {
                let dialects = [original.options.dialect, copy.dialect];
                return Err(RowsError::Invalid(format!(
                    "only databases of the same kind can be compared, unlike {dialects:?}"
                )));
            }
            let copy =
                Source { channel: original.channel.clone(), side: Side::Copy, options: copy };
            let mut differing_skips = Vec::new();
            if let Some((gate, timeout)) = gate {
                differing_skips = open_at_equal_marks(&original, &copy, &gate, timeout).await?;
            } else {
                original.open().await;
                copy.open().await;
            }
            let comparison =
                compare_snapshots(Pair { original: &original, copy: &copy }, &scope).await?;
            Ok(Comparison { differing_skips, ..comparison })
        })
    }
}

impl<T> Reading<T> {
    fn new<F>(options: &Options, rules: impl FnOnce(Source) -> F) -> Self
    where
        F: Future<Output = Result<T, RowsError>> + Send + 'static,
    {
        let channel = Channel::new();
        let options = options.clone();
        let source = Source { channel: channel.clone(), side: Side::Original, options };
        Self { rules: Box::pin(rules(source)), channel }
    }

    /// Advances to the next step. `answer` is the result of the previous step if that was a query.
    ///
    /// # Panics
    /// When the reading has ended.
    pub fn resume(&mut self, now: Time, answer: Option<String>) -> ReadStep<T> {
        {
            let mut exchange = self.channel.lock();
            exchange.now = now;
            exchange.answer = answer;
        }
        if let Poll::Ready(end) = self.rules.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            return ReadStep::End(end);
        }
        match self.channel.lock().step.take() {
            Some(ReadStep::Open(side)) => ReadStep::Open(side),
            Some(ReadStep::Query(side, query)) => ReadStep::Query(side, query),
            Some(ReadStep::Close(side)) => ReadStep::Close(side),
            Some(ReadStep::Sleep(pause)) => ReadStep::Sleep(pause),
            Some(ReadStep::End(_)) | None => unreachable!("the rules only wait for an answer"),
        }
    }
}

impl<T> fmt::Debug for Reading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reading").finish_non_exhaustive()
    }
}

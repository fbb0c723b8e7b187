//! Bounds each wait for the database, by running [`Marks::watch`] beside it.
//!
//! `sqlx` waits for ever on a connection that has died silently, and a plain timeout would also cut a statement that is
//! merely slow. The watch asks the server which of the two it is.

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::OnceLock;

use futures_util::future::{BoxFuture, Either, select};
use tokio::time::{Instant, sleep};
use waltz_marks::{Backend, Marks, Next, Operation, Reply, Step, WATCH_AFTER};
use waltz_protocol::time::Time;

use crate::database::SqlDatabase;
use crate::error::Cause;
use crate::execute::{execute, failed};
use crate::pools::Pools;

/// Watches the waits on one connection.
pub(crate) struct Watchdog<'a, DB: SqlDatabase> {
    marks: &'a Marks,
    pools: &'a Pools<DB>,
    backend: Backend,
    /// Why the connection was abandoned. Later waits fail at once.
    abandoned: OnceLock<String>,
}

impl<'a, DB: SqlDatabase> Watchdog<'a, DB> {
    pub(crate) fn new(marks: &'a Marks, pools: &'a Pools<DB>, backend: &Backend) -> Self {
        Self { marks, pools, backend: backend.clone(), abandoned: OnceLock::new() }
    }

    /// Makes all later waits for a server fail at once.
    pub(crate) fn abandon(&self, reason: &str) {
        self.abandoned.get_or_init(|| reason.to_owned());
    }

    /// Awaits a call of `sqlx`, and fails if its connection has to be abandoned.
    pub(crate) async fn wait<T>(
        &self,
        call: impl Future<Output = Result<T, sqlx::Error>>,
    ) -> Result<T, sqlx::Error> {
        if !DB::DIALECT.has_server() {
            return call.await;
        }
        let reason = match self.abandoned.get() {
            Some(reason) => reason,
            None => {
                let watch = async {
                    let silence = async {
                        sleep(WATCH_AFTER).await;
                        self.perform(self.marks.watch(&self.backend)).await
                    };
                    match select(pin!(silence), pin!(self.backend.interrupted())).await {
                        Either::Left((reason, _)) => reason,
                        Either::Right(_) => "the trial was interrupted".to_owned(),
                    }
                };
                let reason = match select(Box::pin(call), pin!(watch)).await {
                    Either::Left((result, _)) => return result,
                    Either::Right((reason, _)) => reason,
                };
                self.abandoned.get_or_init(|| reason)
            }
        };
        Err(io::Error::new(ErrorKind::TimedOut, reason.clone()).into())
    }

    /// Performs a watch on new connections, because the pool may be exhausted.
    pub(crate) fn perform(&self, mut watch: Operation<String, Cause>) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let began = Instant::now();
            let mut reply = Reply::Done;
            let mut connection = None;
            loop {
                let watchdog = Self::new(self.marks, self.pools, watch.backend());
                let step = match watch.resume(Time::ZERO + began.elapsed(), reply) {
                    Next::Step(step) => step,
                    Next::End(reason) => {
                        tracing::warn!("{reason}");
                        self.pools.connection_abandoned();
                        return reason;
                    }
                };
                reply = Reply::Done;
                match (step, &mut connection) {
                    (Step::Sleep(pause), _) => sleep(pause).await,
                    (Step::Begin { .. }, _) => {
                        match watchdog.wait(self.pools.fresh().acquire()).await {
                            Ok(new) => connection.insert(new).close_on_drop(),
                            Err(error) => reply = failed::<DB>(error),
                        }
                    }
                    (Step::Execute(statement), Some(open)) => {
                        let rows = watchdog.wait(execute::<DB>(open, statement.sql)).await;
                        reply = rows.map_or_else(failed::<DB>, Reply::Rows);
                    }
                    (Step::Release { .. }, _) => connection = None,
                    (step, _) => unreachable!("a watch only sleeps and queries, not {step:?}"),
                }
            }
        })
    }
}

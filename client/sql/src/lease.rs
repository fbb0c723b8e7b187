//! `Lease`, through which one decision sends its statements to a trial. The trial keeps the connection, so it can
//! revoke the lease at any time, and its guard sees every statement and every failure.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{Either, select};
use tokio::sync::{mpsc, oneshot};
use waltz_client::trial::Trial;

use crate::connection::Connection;
use crate::database::SqlDatabase;
use crate::database::statement::Statement;
use crate::error::StatementError;
use crate::pools::Pools;

const REVOKED: &str = "this decision can no longer read through its trial, because it has ended, has taken too long, \
    or has left the trial to store a key";

type Fetched<DB> = Result<Vec<<DB as sqlx::Database>::Row>, StatementError>;

enum Request<DB: SqlDatabase> {
    Fetch {
        statement: Statement<DB>,
        max_rows: usize,
        reply: oneshot::Sender<Fetched<DB>>,
    },
    /// It is answered once the earlier statements have ended.
    Barrier(oneshot::Sender<()>),
}

/// The decision's end of a lease.
pub(crate) struct Lease<DB: SqlDatabase> {
    /// Identifies the trial's database, because a decision may use other databases too.
    pub(crate) pools: Arc<Pools<DB>>,
    requests: mpsc::UnboundedSender<Request<DB>>,
}

/// The trial's end of a lease. Dropping it revokes the lease.
pub(crate) struct Lender<DB: SqlDatabase>(mpsc::UnboundedReceiver<Request<DB>>);

impl<DB: SqlDatabase> Lease<DB> {
    /// The lease that a trial has offered to its decision, if the trial runs on this kind of database.
    pub(crate) fn of(trial: &Trial) -> Option<Arc<Self>> {
        trial.offered()?.downcast().ok()
    }

    pub(crate) async fn fetch(&self, statement: Statement<DB>, max_rows: usize) -> Fetched<DB> {
        let (reply, rows) = oneshot::channel();
        drop(self.requests.send(Request::Fetch { statement, max_rows, reply }));
        rows.await.map_err(|_| sqlx::Error::Io(io::Error::other(REVOKED)))?
    }

    /// Waits until the decision's statements have ended, or the lease is revoked.
    pub(crate) async fn until_idle(&self) {
        let (reply, idle) = oneshot::channel();
        drop(self.requests.send(Request::Barrier(reply)));
        _ = idle.await;
    }
}

impl<DB: SqlDatabase> Lender<DB> {
    /// Offers a new lease to the trial's next decision.
    pub(crate) fn offer(trial: &Trial, pools: &Arc<Pools<DB>>) -> Self {
        let (requests, received) = mpsc::unbounded_channel();
        trial.offer(Arc::new(Lease { pools: pools.clone(), requests }));
        Self(received)
    }

    /// Executes the decision's statements until `decision` has ended.
    pub(crate) async fn serve_during<T>(
        self,
        connection: &mut Connection<'_, DB>,
        decision: impl Future<Output = T>,
    ) -> T {
        match select(pin!(decision), pin!(self.serve(connection))).await {
            Either::Left((result, _)) => result,
            Either::Right((never, _)) => match never {},
        }
    }

    async fn serve(mut self, connection: &mut Connection<'_, DB>) -> Infallible {
        while let Some(request) = self.0.recv().await {
            match request {
                Request::Fetch { statement, max_rows, reply } => {
                    drop(reply.send(connection.fetch(statement, max_rows).await));
                }
                Request::Barrier(reply) => _ = reply.send(()),
            }
        }
        std::future::pending().await
    }
}

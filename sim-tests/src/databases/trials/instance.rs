//! An instance of the service. It turns requests into decisions, appends and job results, and tells the oracle of each.

use std::sync::Arc;
use std::time::Duration;

use madsim::time::{Instant, sleep};
use waltz_client::workers::{Completion, Job};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientConfig, LockKind, Mark, Outcome, PartitionId,
    Query, RequestName, SubmitOptions, TransactionBuilder, TransactionContext,
};
use waltz_marks::{Options, SkipTransactions};
use waltz_runtime_sim::SimHost;

use super::oracle::Oracle;
use super::posting::{Effect, Posting, SET_TENANT, UPDATE, guarded};
use super::request::{Action, OWN_ERROR, Request, Source};
use crate::databases::database::{Connection, Database};
use crate::databases::service::{Application, Lease, Service, Trials};

/// The event of plain appends, each of which is a job.
pub(crate) const ORDER: &str = "order";

/// What all instances share.
#[derive(Clone)]
pub(super) struct Deployment {
    pub(super) config: ClientConfig,
    pub(super) database: Database,
    pub(super) oracle: Oracle,
    /// How long the database's transient failures are retried.
    pub(super) database_timeout: Duration,
    pub(super) skip_transactions: SkipTransactions,
}

pub(super) struct Instance {
    pub(super) client: Client,
    pub(super) service: Service,
    oracle: Oracle,
}

#[derive(Clone)]
struct Decision {
    service: Service,
    oracle: Oracle,
    call: usize,
    /// The caller has committed a row of its own at this time, which the decision needs.
    called: Instant,
    request: Request,
    cached: Option<(Mark, Option<u64>)>,
}

impl Deployment {
    pub(super) async fn connect(&self, host: &SimHost, number: u32, trials: Trials) -> Instance {
        let Self { config, database, oracle, database_timeout: timeout, skip_transactions } =
            self.clone();
        let seed = host.random().bits();
        let planted = config.planted;
        let options = Options { timeout, seed, planted, ..Options::new(database.dialect()) };
        let service = Service::running(Application::Accounts(trials), database, number, options)
            .skipping_transactions(skip_transactions);
        let client = Client::connect_on(host.runtime(), config, service.clone()).await;
        Instance { client: client.expect("nobody gives up"), service, oracle }
    }
}

impl Instance {
    fn decision(&self, request: Request) -> Decision {
        let service = self.service.clone();
        let oracle = self.oracle.clone();
        Decision {
            call: oracle.called(request.clone()),
            service,
            oracle,
            request,
            called: Instant::now(),
            cached: None,
        }
    }

    pub(super) async fn submit(&self, request: Request) -> Outcome {
        let options =
            request.timeout.into_iter().fold(SubmitOptions::default(), SubmitOptions::timeout);
        let options = request.retries.into_iter().fold(options, SubmitOptions::retries);
        let mut decision = self.decision(request);
        if decision.request.source == Source::Cache {
            decision.cached = decision.read_snapshot(Mark::NONE).await.ok();
        }
        let call = decision.call;
        let outcome = self.client.submit_with(decision, options).await;
        self.oracle.answered(call, &outcome);
        outcome
    }

    /// Changes an account without reading it, and without a trial.
    pub(super) fn append(&self, request: Request) {
        let decision = self.decision(Request { source: Source::Nowhere, ..request });
        self.client
            .append(decision.request.partition, decision.to_append(None).event(ORDER))
            .detach();
    }

    /// Completes a job with a result that its handler computes from a snapshot.
    pub(super) async fn complete(&self, job: Job, request: Request) -> Completion {
        let decision = self.decision(Request { job: Some(job.id()), ..request });
        match decision.read_snapshot(job.mark()).await {
            Ok((mark, seen)) => {
                sleep(decision.request.duration).await;
                job.complete(Some(decision.to_append(seen).at(mark)))
            }
            Err(error) => job.fail(error),
        }
    }

    /// Completes a job with a final decision.
    pub(super) fn finish(&self, job: Job, request: Request) -> Completion {
        let decision = self.decision(Request { job: Some(job.id()), ..request });
        job.finish_with(move |mut builder| {
            let mut decision = decision.clone();
            async move {
                let commits = decision.execute(&mut builder).await?;
                Ok(if commits { builder.commit(()) } else { builder.decline(()) })
            }
        });
        job.complete(None)
    }
}

impl Decision {
    async fn read_snapshot(&self, at_least: Mark) -> Result<(Mark, Option<u64>), CallbackError> {
        let Request { partition, account, .. } = self.request;
        let query = |open: Arc<Connection>| async move { open.select(partition, account).await };
        self.service.read_snapshot(partition, at_least, query).await
    }

    async fn read(
        &mut self,
        builder: &mut TransactionBuilder,
    ) -> Result<Option<u64>, CallbackError> {
        let Request { partition, account, source, action, .. } = self.request;
        let Some(trial) = builder.trial().filter(|_| source == Source::Lent) else {
            let (mark, seen) = match self.cached.take() {
                Some(cached) => cached,
                None if source == Source::Unmarked => self.read_snapshot(Mark::NONE).await?,
                None => self.read_snapshot(builder.high_water_mark()).await?,
            };
            // Only a declared mark protects against a database that goes back.
            if source != Source::Unmarked || self.service.database().failovers() > 0 {
                builder.computed_at(mark);
            }
            return Ok(seen);
        };
        let lease = trial.offered().and_then(|it| it.downcast::<Lease>().ok());
        let Lease { connection, guard } = &*lease.expect("the trial lends its connection");
        trial.mark_as_read();
        let seen =
            guarded(guard, "SELECT digest FROM accounts", connection.select(partition, account))
                .await;
        let seen = seen.map_err(|failure| failure.message)?;
        let seen = seen.filter(|_| connection.sees_commit_at(self.called));
        match action {
            Action::Write => {
                // The guard can't see that a function writes.
                for sql in [UPDATE, "SELECT reset_accounts()"] {
                    let reset =
                        connection.update(partition, account, |accounts| accounts.digests.fill(1));
                    drop(guarded(guard, sql, reset).await);
                }
            }
            Action::Set => drop(guarded(guard, SET_TENANT, async { connection.hide_rows() }).await),
            Action::RollBackAndDecline => {
                let rollback = async { connection.release_table_lock() };
                drop(guarded(guard, "SAVEPOINT own; ROLLBACK TO own", rollback).await);
            }
            Action::Leave => {
                self.request.action = Action::Commit;
                trial.leave();
                sleep(Duration::from_millis(5)).await;
            }
            _ => {}
        }
        Ok(seen)
    }

    /// Registers an execution that has `seen` this digest, and returns the data of its postings.
    fn postings(&self, seen: Option<u64>) -> Vec<String> {
        let Request { account, effect, further_postings: last, padding, .. } = self.request;
        let execution = self.oracle.executed(self.call, seen);
        let encode = |index| {
            let (effect, padding) =
                if index == last { (effect, padding) } else { (Effect::None, 0) };
            Posting { execution, account, index, length: last + 1, effect }.encode(padding)
        };
        (0..=last).map(encode).collect()
    }

    fn to_append(&self, seen: Option<u64>) -> AppendRequest {
        let kind =
            if self.request.source == Source::Nowhere { LockKind::Append } else { LockKind::Write };
        let group = self
            .postings(seen)
            .into_iter()
            .map(AppendRequest::new)
            .reduce(AppendRequest::followed_by);
        group
            .expect("there is a posting")
            .lock(kind, self.request.lock().expect("only trials omit locks"))
    }
}

impl TransactionContext for Decision {
    fn partition(&self, _: u32) -> PartitionId {
        self.request.partition
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        if let Some(name) = &self.request.name {
            builder.once(RequestName::new(name));
        }
        let seen = self.read(builder).await?;
        if !self.request.duration.is_zero() {
            sleep(self.request.duration).await;
        }
        for (index, data) in self.postings(seen).into_iter().enumerate() {
            if index > 0 {
                builder.next_transaction();
            }
            builder.data_bytes(data);
        }
        if let Some(lock) = self.request.lock() {
            match self.request.has_condition {
                true => builder.append_lock(lock).unless(&Query::new().lock(lock)),
                false => builder.write_lock(lock),
            };
        }
        match self.request.action {
            Action::Raise => Err(OWN_ERROR.into()),
            Action::Decline | Action::RollBackAndDecline => Ok(false),
            _ => Ok(true),
        }
    }
}

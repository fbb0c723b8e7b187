//! Concurrent HTTP callers. Each repeats a request until it gets a final response, and records that.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context, bail, ensure};
use reqwest::{Method, RequestBuilder, StatusCode};
use serde_json::{Value, json};
use tokio::sync::{RwLock, RwLockWriteGuard, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use waltz_core::time::Random;

use super::{Service, TIMEOUT, wait_for};

const CALLERS: u64 = 8;

/// A request that changes balances, and the transaction that it has to append.
#[derive(Debug, Clone)]
pub(super) struct Operation {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) key: String,
    pub(super) body: Option<Value>,
    pub(super) event: &'static str,
    /// Without the encrypted address.
    pub(super) data: Value,
    /// What is added to each balance, by the path under which the balance is read.
    pub(super) changes: Vec<(String, i64)>,
    /// Whether it is refused if a timer has fired first.
    pub(super) races_with_timer: bool,
}

/// A balance as a service has reported it.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) path: String,
    pub(super) amount: i64,
    /// The last transaction that changed the balance.
    pub(super) transaction: u64,
}

#[derive(Default)]
pub(super) struct Responses {
    /// The acknowledged operations, each with the id of its transaction.
    pub(super) committed: Vec<(Operation, u64)>,
    pub(super) readings: Vec<Reading>,
    /// How many operations were refused because a balance was too low.
    pub(super) refused: usize,
    pub(super) retries: usize,
    /// The persons whose erasure was acknowledged.
    pub(super) erased: BTreeSet<String>,
}

pub(super) struct Endpoints {
    pub(super) http: reqwest::Client,
    pub(super) writers: Vec<String>,
    pub(super) readers: Vec<String>,
}

pub(super) fn http_client() -> anyhow::Result<reqwest::Client> {
    // reqwest wants a TLS provider even for plain HTTP. Another test may have installed it.
    #[expect(deprecated, reason = "the post-quantum provider needs a long build of aws-lc")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    // A connection for each request spreads the requests over the workers.
    Ok(reqwest::Client::builder().no_proxy().pool_max_idle_per_host(0).build()?)
}

pub(super) struct Load {
    shared: Arc<Shared>,
    callers: JoinSet<anyhow::Result<Responses>>,
}

struct Shared {
    endpoints: Endpoints,
    commits: watch::Sender<usize>,
    /// Callers begin no operation while this is locked for writing.
    gate: RwLock<()>,
    /// Counts the requests, to send them to the instances in turn.
    requests: AtomicUsize,
    retries: AtomicUsize,
    stopping: AtomicBool,
}

impl Load {
    pub(super) fn start<S: Service>(endpoints: Endpoints) -> Self {
        let shared = Arc::new(Shared {
            endpoints,
            commits: watch::Sender::new(0),
            gate: RwLock::new(()),
            requests: AtomicUsize::new(0),
            retries: AtomicUsize::new(0),
            stopping: AtomicBool::new(false),
        });
        let callers = (0..CALLERS).map(|caller| Arc::clone(&shared).call::<S>(caller)).collect();
        Self { shared, callers }
    }

    /// Waits until `count` more operations are acknowledged.
    pub(super) async fn wait_for_commits(&mut self, count: usize) -> anyhow::Result<()> {
        let mut commits = self.shared.commits.subscribe();
        let target = *commits.borrow() + count;
        tokio::select! {
            reached = timeout(TIMEOUT, commits.wait_for(|commits| *commits >= target)) => {
                reached.context("the service commits nothing any more")??;
                Ok(())
            }
            Some(ended) = self.callers.join_next() => {
                ended??;
                bail!("a caller has ended early")
            }
        }
    }

    /// Keeps the callers from beginning further operations until the guard is dropped.
    pub(super) async fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.shared.gate.write().await
    }

    /// Lets each caller complete its operation, and collects all responses.
    pub(super) async fn finish(mut self) -> anyhow::Result<Responses> {
        self.shared.stopping.store(true, Ordering::Relaxed);
        let mut all = Responses::default();
        while let Some(responses) = self.callers.join_next().await {
            let responses = responses??;
            all.committed.extend(responses.committed);
            all.readings.extend(responses.readings);
            all.erased.extend(responses.erased);
            all.refused += responses.refused;
        }
        all.retries = self.shared.retries.load(Ordering::Relaxed);
        Ok(all)
    }
}

impl Shared {
    async fn call<S: Service>(self: Arc<Self>, caller: u64) -> anyhow::Result<Responses> {
        let mut random = Random::new(caller);
        let mut responses = Responses::default();
        for number in (0..).take_while(|_| !self.stopping.load(Ordering::Relaxed)) {
            drop(self.gate.read().await);
            let key = format!("{caller}-{number}");
            let operation = S::operation(&mut random, key, &responses.committed);
            let Some(id) = self.commit(&operation).await? else {
                responses.refused += usize::from(!operation.races_with_timer);
                continue;
            };
            responses.readings.push(self.read_after::<S>(&operation.changes[0].0, id).await?);
            if number % 8 == 0 {
                self.reuse_key::<S>(&operation, id).await?;
            }
            if let (Some(jobs), Some(body)) = (S::JOBS, &operation.body)
                && body.get("email").is_some()
                && random.bits().is_multiple_of(2)
            {
                let person = body[jobs.person_field].as_str().context("no person")?;
                self.erase(&format!("{}/{person}", jobs.erasure_path)).await?;
                responses.erased.insert(person.to_owned());
            }
            responses.committed.push((operation, id));
            self.commits.send_modify(|commits| *commits += 1);
        }
        Ok(responses)
    }

    /// Returns the id of the operation's transaction, or `None` if a balance was too low or a timer was first.
    async fn commit(&self, operation: &Operation) -> anyhow::Result<Option<u64>> {
        let is_refusable = operation.changes.iter().any(|(_, change)| *change < 0);
        let response = if is_refusable {
            self.write(operation).await?
        } else {
            // A caller's retry can race with its first attempt, on another worker.
            let (first, second) = tokio::try_join!(self.write(operation), self.write(operation))?;
            ensure!(first == second, "{operation:?} got both {first:?} and {second:?}");
            first
        };
        match (response.0, response.1["transaction"].as_u64()) {
            (StatusCode::OK, Some(id)) => Ok(Some(id)),
            (StatusCode::CONFLICT, _) if is_refusable || operation.races_with_timer => Ok(None),
            _ => bail!("{operation:?} got {response:?}"),
        }
    }

    /// The same request gets the same response again, and another one with the same key is rejected.
    async fn reuse_key<S: Service>(&self, operation: &Operation, id: u64) -> anyhow::Result<()> {
        let repeated = self.write(operation).await?;
        let expected = (StatusCode::OK, json!({"transaction": id}));
        ensure!(repeated == expected, "{operation:?} got {expected:?}, and then {repeated:?}");
        let mut altered = operation.clone();
        if let Some(amount) = altered.body.as_mut().and_then(|body| body.get_mut(S::AMOUNT_FIELD)) {
            *amount = json!(1_000_000);
            let response = self.write(&altered).await?;
            ensure!(response.0 == StatusCode::UNPROCESSABLE_ENTITY, "{altered:?} got {response:?}");
        }
        Ok(())
    }

    async fn read_after<S: Service>(&self, path: &str, id: u64) -> anyhow::Result<Reading> {
        let Endpoints { http, readers, .. } = &self.endpoints;
        let target = format!("{path}?after={id}");
        let (status, body) = self.send(readers, &target, |url| http.get(url)).await?;
        match (body[S::AMOUNT_FIELD].as_i64(), body["transaction"].as_u64()) {
            (Some(amount), Some(transaction)) if transaction >= id => {
                Ok(Reading { path: path.to_owned(), amount, transaction })
            }
            _ => bail!("{target} does not reflect the transaction {id}: {status} {body}"),
        }
    }

    async fn erase(&self, path: &str) -> anyhow::Result<()> {
        let Endpoints { http, writers, .. } = &self.endpoints;
        let response = self.send(writers, path, |url| http.delete(url)).await?;
        ensure!(response.0 == StatusCode::NO_CONTENT, "DELETE {path} got {response:?}");
        Ok(())
    }

    async fn write(&self, operation: &Operation) -> anyhow::Result<(StatusCode, Value)> {
        let Endpoints { http, writers, .. } = &self.endpoints;
        self.send(writers, &operation.path, |url| {
            http.request(operation.method.clone(), url)
                .header("Idempotency-Key", &operation.key)
                .header("Content-Type", "application/json")
                .body(operation.body.as_ref().map(Value::to_string).unwrap_or_default())
        })
        .await
    }

    /// Repeats a request after a broken connection or a 503. It never abandons a request that a
    /// worker is still handling, so a refusal is final.
    async fn send(
        &self,
        instances: &[String],
        target: &str,
        request: impl Fn(String) -> RequestBuilder,
    ) -> anyhow::Result<(StatusCode, Value)> {
        wait_for(&format!("a final response to {target}"), || async {
            let turn = self.requests.fetch_add(1, Ordering::Relaxed) % instances.len();
            if let Ok(response) = request(format!("{}{target}", instances[turn])).send().await
                && let status = response.status()
                && status != StatusCode::SERVICE_UNAVAILABLE
                && let Ok(body) = response.text().await
            {
                return Ok(Some((status, serde_json::from_str(&body).unwrap_or(body.into()))));
            }
            self.retries.fetch_add(1, Ordering::Relaxed);
            Ok(None)
        })
        .await
    }
}

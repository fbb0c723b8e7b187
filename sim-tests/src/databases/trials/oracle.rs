//! Records what each decision has read and what its caller was told, and compares both with a replay of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, bail, ensure};
use waltz_client::classify::{Classify, ErrorKind};
use waltz_client::{EventKind, Outcome, PartitionId, Transaction, TransactionId};

use super::posting::Posting;
use super::request::{Request, Source};
use crate::databases::database::{Accounts, Commit};

#[derive(Clone, Default)]
pub(super) struct Oracle(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    calls: Vec<Call>,
    /// The call of each execution, and the digest that it has read.
    executions: Vec<(usize, Option<u64>)>,
    /// A transaction that the setting has named before it was appended.
    named_ahead: Option<(PartitionId, TransactionId)>,
}

#[derive(Debug)]
struct Call {
    request: Request,
    /// The digest that its latest execution has read.
    seen: Option<u64>,
    answer: Answer,
}

#[derive(Debug)]
enum Answer {
    Unknown,
    Committed(TransactionId),
    /// The decision or the database has refused, so the answer depends on the rows.
    Refused,
    Repeated(TransactionId),
    Failed,
    /// Neither the request nor an outage explains this error.
    Undeserved(String),
}

/// The result of applying a partition's log.
#[derive(Default)]
struct Replay {
    accounts: Accounts,
    /// The last transaction of each call, and of each request name.
    calls: BTreeMap<usize, TransactionId>,
    names: BTreeMap<String, TransactionId>,
    jobs: BTreeSet<String>,
}

impl Oracle {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nobody panics")
    }

    /// Returns the number of the new call.
    pub(super) fn called(&self, request: Request) -> usize {
        let calls = &mut self.state().calls;
        calls.push(Call { request, seen: None, answer: Answer::Unknown });
        calls.len() - 1
    }

    /// Returns the number of the new execution.
    pub(super) fn executed(&self, call: usize, seen: Option<u64>) -> usize {
        let mut state = self.state();
        state.calls[call].seen = seen;
        state.executions.push((call, seen));
        state.executions.len() - 1
    }

    pub(super) fn named_ahead(&self, partition: PartitionId, id: u64) {
        self.state().named_ahead = Some((partition, TransactionId(id)));
    }

    pub(super) fn executions(&self) -> usize {
        self.state().executions.len()
    }

    pub(super) fn answered(&self, call: usize, outcome: &Outcome) {
        let call = &mut self.state().calls[call];
        call.answer = match outcome {
            Outcome::Committed(id) => Answer::Committed(*id),
            Outcome::Ignored => Answer::Refused,
            Outcome::Failed(error) => match (call.request.has_caused(error), error.repeated()) {
                (Some(false), _) => Answer::Undeserved(error.to_string()),
                (_, Some(id)) => Answer::Repeated(id),
                (Some(true), _) if !matches!(error.kind(), ErrorKind::Conflict(_)) => {
                    Answer::Refused
                }
                _ => Answer::Failed,
            },
            Outcome::InDoubt(_) | Outcome::Abandoned => Answer::Unknown,
        };
    }

    /// Checks a partition's whole log, the database's commits, and the answers.
    pub(super) fn check(
        &self,
        partition: PartitionId,
        log: &[Transaction],
        commits: &[Commit],
    ) -> anyhow::Result<()> {
        let state = self.state();
        let mut replay = Replay::default();
        let mut history = vec![replay.accounts];
        for one in log {
            if one.event_kind() == EventKind::Application {
                replay.apply(&state, one).with_context(|| format!("transaction {}", one.id()))?;
            }
            history.push(replay.accounts);
        }
        for Commit { count, accounts, .. } in commits.iter().filter(|it| it.partition == partition)
        {
            ensure!(
                history.get(*count) == Some(accounts),
                "the rows differ from a replay of {count} transactions"
            );
            ensure!(accounts.orphans == 0, "the commit of {count} transactions splits a decision");
        }
        let calls = state.calls.iter().enumerate();
        for (number, call) in calls.filter(|(_, call)| call.request.partition == partition) {
            let Request { account, name, .. } = &call.request;
            let logged = replay.calls.get(&number);
            match &call.answer {
                Answer::Unknown => {}
                Answer::Committed(id) => {
                    ensure!(logged == Some(id), "a commit is at {logged:?}: {call:?}")
                }
                Answer::Undeserved(error) => {
                    bail!("a call fails for another's fault ({error}): {:?}", call.request)
                }
                _ if logged.is_some() => bail!("a refused call is in the log: {call:?}"),
                Answer::Refused => {
                    let has_existed =
                        history.iter().any(|it| Some(it.digests[*account]) == call.seen);
                    ensure!(
                        has_existed,
                        "an answer rests on rows that the log never had: {call:?}"
                    );
                }
                Answer::Repeated(id) => {
                    let first = name.as_ref().and_then(|name| replay.names.get(name));
                    ensure!(first == Some(id), "a request's name is at {first:?}: {call:?}");
                }
                Answer::Failed => {}
            }
        }
        Ok(())
    }
}

impl Replay {
    fn apply(&mut self, state: &State, transaction: &Transaction) -> anyhow::Result<()> {
        let posting = Posting::of(transaction);
        let id = transaction.id();
        let (call, seen) = state.executions[posting.execution];
        let request = &state.calls[call].request;
        let first = id.0 - posting.index;
        let last = id.0 - posting.index + posting.length - 1;
        if posting.index == 0 && request.source != Source::Nowhere {
            ensure!(!request.is_invalid(), "the database refuses it: {request:?}");
            ensure!(
                seen == Some(self.accounts.digests[posting.account]),
                "it was decided on other rows: {request:?}"
            );
        }
        // A worker combines results with its own records.
        if request.job.is_none() {
            let own = (first < last).then_some(TransactionId(first)..=TransactionId(last));
            let group = transaction.group();
            ensure!(group == own, "readers see the group {group:?} in place of {own:?}");
            ensure!(transaction.labels().next().is_none(), "readers see a label of its trial");
        }
        if id.0 == last {
            let is_new = self.calls.insert(call, id).is_none()
                && request.name.clone().is_none_or(|name| self.names.insert(name, id).is_none())
                && request.job.clone().is_none_or(|job| self.jobs.insert(job));
            ensure!(is_new, "its call, name or job is in the log twice: {request:?}");
        }
        let is_named =
            state.named_ahead == Some((request.partition, id)) && transaction.group().is_none();
        if !request.is_mistake && !is_named {
            posting.change(transaction, &mut self.accounts);
        }
        Ok(())
    }
}

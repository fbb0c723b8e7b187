//! The application's only event, and its `apply`.

use std::time::{Duration, UNIX_EPOCH};

use madsim::time::sleep;
use serde::{Deserialize, Serialize};
use waltz_client::Transaction;
use waltz_core::time::Random;
use waltz_marks::{Failure, FailureKind, Guard};

use crate::databases::database::{Accounts, Connection};

/// The error of an `apply` that leaves a transaction to a newer version.
pub(crate) const UNKNOWN_EVENT: &str = "the event is unknown";
pub(super) const UPDATE: &str = "UPDATE accounts SET digest = ?";
pub(super) const SET_TENANT: &str = "SET LOCAL app.tenant = 7";

/// Decisions that are made at about the same time create the same day.
const EXECUTIONS_A_DAY: usize = 16;
const HANG: Duration = Duration::from_secs(15);

/// What `apply` does besides changing an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Effect {
    None,
    StoresId,
    StoresTime,
    GeneratesKey,
    UsesRandomDefault,
    /// It fails if an earlier `apply` of the same database transaction has done the same.
    CreatesTemporaryTable,
    /// It inserts a row that all partitions share, unless the row exists.
    CreatesDay,
    /// Its own code waits for a long time.
    Hangs,
    RegistersHook,
    ChangesSetting,
    /// A second statement fails.
    InvalidValue,
    /// The deferred foreign key stays violated.
    Orphan,
    /// Only a newer version can apply the event.
    Unknown,
}

/// A change of one account.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Posting {
    /// The index of the execution that has made it, in the oracle's list.
    pub(super) execution: usize,
    pub(super) account: usize,
    /// Its position among the `length` postings of its decision.
    pub(super) index: u64,
    pub(super) length: u64,
    pub(super) effect: Effect,
}

impl Posting {
    pub(super) fn of(transaction: &Transaction) -> Self {
        let data = transaction.loaded_bytes().expect("the feed has data");
        let json = data.split(|byte| *byte == b' ').next().unwrap_or_default();
        serde_json::from_slice(json).expect("all events are postings")
    }

    pub(super) fn encode(self, padding: usize) -> String {
        serde_json::to_string(&self).expect("it has no map") + &" ".repeat(padding)
    }

    /// Changes the rows, both in the database and in the oracle's replay.
    pub(super) fn change(self, transaction: &Transaction, accounts: &mut Accounts) {
        let stamp = match self.effect {
            Effect::StoresId => transaction.id().0,
            Effect::StoresTime => {
                let time = transaction.time().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
                time.expect("the servers store times").as_micros() as u64
            }
            _ => 0,
        };
        let digest = &mut accounts.digests[self.account];
        for value in [self.execution as u64, stamp, transaction.group_continues().into()] {
            *digest = Random::new(*digest ^ value).bits();
        }
        // The first posting of a decision refers to a row that only the last one inserts.
        accounts.orphans += i32::from(self.index == 0);
        accounts.orphans -=
            i32::from(self.index + 1 == self.length && self.effect != Effect::Orphan);
    }

    pub(crate) async fn apply(
        transaction: &Transaction,
        connection: &Connection,
        guard: &Guard,
    ) -> Result<(), Failure> {
        let posting = Self::of(transaction);
        let change = |accounts: &mut Accounts| posting.change(transaction, accounts);
        let update = connection.update(transaction.partition(), posting.account, change);
        guarded(guard, UPDATE, update).await?;
        match posting.effect {
            Effect::GeneratesKey => {
                guarded(guard, "INSERT INTO notes VALUES (DEFAULT)", async {
                    connection.generate_key()
                })
                .await?
            }
            Effect::UsesRandomDefault => {
                let insert = async { connection.use_random_default() };
                guarded(guard, "INSERT INTO tokens (owner) VALUES (?)", insert).await?
            }
            Effect::CreatesTemporaryTable => {
                guarded(guard, UPDATE, async { connection.create_temporary_table() }).await?
            }
            Effect::CreatesDay => {
                let insert =
                    async { connection.get_or_create_day(posting.execution / EXECUTIONS_A_DAY) };
                guarded(guard, "INSERT INTO days (day) VALUES (?)", insert).await?
            }
            Effect::Hangs => sleep(HANG).await,
            Effect::RegistersHook => _ = guard.request_commit(),
            Effect::ChangesSetting => {
                guarded(guard, SET_TENANT, async { connection.hide_rows() }).await?
            }
            Effect::InvalidValue => {
                guarded(guard, UPDATE, async { connection.insert_invalid() }).await?
            }
            Effect::Unknown => return Err(Failure::new(FailureKind::Application, UNKNOWN_EVENT)),
            _ => {}
        }
        Ok(())
    }
}

/// Executes a statement of the application, if the guard accepts its text.
pub(super) async fn guarded<T>(
    guard: &Guard,
    sql: &str,
    statement: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    guard.check(sql).map_err(|refusal| Failure::new(FailureKind::Application, refusal))?;
    statement.await.inspect_err(|failure| guard.statement_failed(failure))
}

//! Runs the Replay and Locks checks for Python or Java.
//!
//! The language calls `attach` with its marks table before that applies anything, `record` with each submission, and
//! `run` at the end of a test. It drives the resulting operation like one of `marks`, with four further steps:
//!
//! | step | the language |
//! |---|---|
//! | `["wait"]` | calls `wait` |
//! | `["apply_tried", [transaction]]` | applies the transaction, as in a trial |
//! | `["apply_all", transactions]` | applies them at once, or calls `decline` |
//! | `["decide_again", number, partition, mark, asker]` | executes a recorded decision on the connection, and answers the asker |

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use futures_util::FutureExt;
use tokio::sync::oneshot;
use waltz_client::checking::{self, DryRun, Unsent};
use waltz_client::{
    CallbackError, Client, Events, PartitionId, Transaction, TransactionBuilder,
    TransactionContext, Treatment,
};
use waltz_core::time::Time;
use waltz_marks::Reply;
use waltz_marks::check::{
    CheckFailure, CheckOperation, CheckOptions, CheckReply, CheckStep, CheckedTest, Observer,
    Outcome, Record, Rerun, SubmittedDecision,
};

use crate::asking::{Answer, Asker};
use crate::connection::Connection;
use crate::engine::locked;
use crate::lock_texts;
use crate::marks::{Session, Table, take_failure, take_reply, value_of};
use crate::submitted::{Exchange, Submitted};
use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

/// Takes whether each check is on, what to ignore, the pairs of events whose races are allowed, and whether the checks
/// run only by default.
pub(crate) fn open(mut given: Arguments) -> Result<Call, Fault> {
    let options = CheckOptions {
        replay: given.flag("`replay`")?,
        locks: given.flag("`locks`")?,
        ignore: given.each("`ignore`", |it| it.text("a table or column to ignore"))?,
        allow: given.pairs("an item of `allow`")?,
        by_default: given.flag("whether the checks run by default")?,
    };
    let (observer, table, decisions, count) = Default::default();
    lock_texts::report_to(&observer);
    Ok(Call::answer(Arc::new(Checks { options, observer, table, decisions, count })))
}

/// A decision with its number and its name.
type Recorded = (usize, String, Arc<Mutex<Exchange>>);

/// The checks of one log.
struct Checks {
    options: CheckOptions,
    observer: Arc<Observer>,
    /// The table that was attached last.
    table: Mutex<Option<Arc<Table>>>,
    /// The decisions since the last run.
    decisions: Mutex<Vec<Recorded>>,
    count: AtomicUsize,
}

impl Checks {
    fn run(&self, connection: Arc<Connection>, may_be_empty: bool) -> Result<Running, Fault> {
        let table = locked(&self.table).clone();
        let table =
            table.ok_or_else(|| Fault::invalid("the checks need a client with a database"))?;
        let recorded = std::mem::take(&mut *locked(&self.decisions)).into_iter();
        let decisions = recorded.filter_map(|(number, name, exchange)| {
            let (partition, mark, committed) = locked(&exchange).last_execution.take()?;
            Some(SubmittedDecision { number, name, partition, mark, committed })
        });
        let test = CheckedTest {
            options: self.options.clone(),
            decisions: decisions.collect(),
            trial_lock: table.trials().map(|trials| trials.lock().id()),
            may_be_empty,
            now: checking::system_time(),
        };
        let client = connection.client()?.clone();
        let marks = table.marks();
        let operation = marks.check(client.partitions(), test);
        let guard = operation.guard().clone();
        let backend = operation.backend().clone();
        Ok(Running {
            session: Session { marks, guard, backend },
            connection,
            client,
            events: table.events().clone(),
            began: Instant::now(),
            operation: Mutex::new(Some(operation)),
            deciding: Mutex::default(),
        })
    }
}

impl Target for Checks {
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        Ok(match name {
            "attach" => {
                let table: Arc<Table> = given.object("a marks table")?;
                table.observe(&self.observer);
                *locked(&self.table) = Some(table);
                Call::answer(())
            }
            "record" => {
                let submitted: Arc<Submitted> = given.object("a submission")?;
                let name = given.text("a name")?;
                let number = self.count.fetch_add(1, Ordering::Relaxed);
                locked(&self.decisions).push((number, name, submitted.exchange.clone()));
                Call::answer(number as u64)
            }
            "run" => Call::answer(Arc::new(
                self.run(given.object("a client")?, given.flag("may_be_empty")?)?,
            )),
            _ => return Err(Fault::unknown(name)),
        })
    }
}

struct Running {
    session: Session,
    connection: Arc<Connection>,
    client: Client,
    events: Events,
    began: Instant,
    /// `None` once it has ended.
    operation: Mutex<Option<CheckOperation<i64>>>,
    /// The execution that the language is performing.
    deciding: Mutex<Option<(DryRun, oneshot::Receiver<Answer>)>>,
}

impl Running {
    fn advance(
        &self,
        resume: impl FnOnce(&mut CheckOperation<i64>, Time) -> CheckStep<i64>,
    ) -> Result<Value, Fault> {
        let mut slot = locked(&self.operation);
        let mut operation = slot.take().ok_or_else(|| Fault::invalid("the checks have ended"))?;
        let transaction = |it: &Record| checking::transaction_of(&it.view(), it.group_end());
        let step = match resume(&mut operation, Time::ZERO + self.began.elapsed()) {
            CheckStep::Database(step) => value_of(step, &[], &self.session.backend),
            CheckStep::ReadLog => list!["wait"],
            CheckStep::Apply(record) => list!["apply_tried", vec![transaction(&record)]],
            CheckStep::ApplyTogether(records) => {
                list!["apply_all", records.iter().map(transaction).collect::<Vec<_>>()]
            }
            CheckStep::Decide(Rerun { number, partition, mark, first, time }) => {
                let (asker, answer) = Asker::new();
                let run = DryRun::new(&self.client, partition, mark, first, time);
                *locked(&self.deciding) = Some((run, answer));
                list!["decide_again", number as u64, partition, mark, asker]
            }
            CheckStep::End(Ok(checked)) => {
                return Ok(list![
                    "done",
                    list![checked.transactions as u64, checked.decisions as u64]
                ]);
            }
            CheckStep::End(Err(CheckFailure { message, cause })) => {
                return Ok(list!["failed", "check", message, cause.map(Value::Number)]);
            }
        };
        *slot = Some(operation);
        Ok(step)
    }

    fn resume(&self, reply: Reply<i64>) -> Result<Value, Fault> {
        let deciding = locked(&self.deciding).take().filter(|_| matches!(reply, Reply::Done));
        let Some((run, Ok(answer))) = deciding.map(|(run, mut answer)| (run, answer.try_recv()))
        else {
            return self.advance(|operation, now| operation.resume(now, reply));
        };
        let built = run.execute(Answered(run.trial.partition(), Some(answer))).now_or_never();
        let outcome = match built.expect("building a draft does not wait") {
            Ok(Unsent { transactions, unless, request_names }) => {
                Outcome::decided(self.records(&transactions), unless, request_names)
            }
            Err(error) => Outcome::failed(&error.to_string()),
        };
        self.advance(|operation, now| operation.answer(now, CheckReply::Decided(outcome)))
    }

    fn records(&self, transactions: &[Transaction]) -> Vec<Record> {
        let record = |it: &Transaction| {
            let is_skipped = self.events.treatment(it.event()) != Treatment::Apply;
            Record::new(&it.view(), it.group_continues(), is_skipped, it.import_id())
        };
        transactions.iter().map(record).collect()
    }
}

impl Target for Running {
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        let reply = match name {
            "next" => take_reply(&mut given)?,
            "decline" => Reply::Declined,
            "fail" => {
                let number = given.number("the number of an exception")?;
                Reply::Failed(take_failure(&mut given)?, number)
            }
            "wait" => {
                return Ok(self.connection.clone().engine.spawn(async move {
                    let log = checking::read_log(&self.client).await.map(|log| self.records(&log));
                    self.advance(|operation, now| operation.answer(now, CheckReply::Log(log)))
                }));
            }
            // The language lends the connection with the code of its trials.
            "mark_as_read" | "leave" | "read_guess" => return Ok(Call::answer(())),
            _ => return self.session.call(name, given),
        };
        self.resume(reply).map(Call::answer)
    }
}

/// A decision that the language has executed already.
struct Answered(PartitionId, Option<Answer>);

impl TransactionContext for Answered {
    fn partition(&self, _: u32) -> PartitionId {
        self.0
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        self.1.take().expect("a dry run executes once").build(builder)
    }
}

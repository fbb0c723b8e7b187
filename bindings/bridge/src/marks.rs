//! Exposes the state machine of `waltz-marks`, which applies transactions to a SQL database.
//!
//! A language starts an operation, and calls `next` or `fail` on it with the outcome of each step,
//! or `decline` if the application has no handler for the step `apply_together`.
//! The answer is the next step as a list that begins with its name, and at last `["done", result]`
//! or `["failed", kind, message, number]`. No call waits. The language keeps its exceptions, and
//! the state machine knows each one by a number.
//!
//! `end_snapshot` resumes a finished snapshot with the steps that confirm it. `watch` and `cancel` return a new
//! operation, for a connection that waits.

mod rows;

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::num::{NonZeroU32, NonZeroUsize};
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use waltz_client::trial::TrialSettings;
use waltz_client::untyped_entities::repairs_of_resolved;
use waltz_client::{
    CreationId, DatabaseFact, Events, Fingerprint, LogFork, StoredFact, TransactionId,
};
use waltz_core::time::Time;
use waltz_marks::check::Observer;
use waltz_marks::{
    Applied, Backend, Cell, Content, Failure, FailureKind, Guard, Loaded, Marks, Mode, Next,
    Operation, Options, OwnedTables, Position, Refusal, Reply, Rows, Selected, SkipError,
    SkipTransactions, Step, TableName,
};

use crate::engine::locked;
use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

type Error = waltz_marks::Error<i64>;

/// Takes the dialect, whether the driver joins statements, the table's name, `explicit_begin`, `create_table`, the
/// timeout, the events, the imports to skip, the name of its trials, whether its partitions are independent, the
/// transactions to skip, the owned tables, the generated columns, and the number of partitions of its keys. Trials are off
/// without a name, and an empty one stands for the default.
pub(crate) fn open(mut arguments: Arguments) -> Result<Call, Fault> {
    let dialect = arguments.text("a dialect")?.parse().map_err(Fault::invalid)?;
    let joins_statements = arguments.flag("whether statements can be joined")?;
    let options = Options {
        table: take_table(&mut arguments)?,
        explicit_begin: arguments.flag("explicit_begin")?,
        create_table: arguments.flag("create_table")?,
        apply_together: true,
        timeout: arguments.duration("a timeout")?,
        seed: RandomState::new().hash_one(std::process::id()),
        ..Options::new(dialect)
    };
    let events = take_events(&mut arguments)?;
    let imports = arguments.each("the imports to skip", |it| it.text("the id of an import"))?;
    let service = arguments.optional(|it| it.text("the name of the service"))?;
    let service = service.map(|name| if name.is_empty() { events.service_name() } else { name });
    let has_independent_partitions = arguments.flag("independent_partitions")?;
    let values =
        arguments.each("the transactions to skip", |it| it.text("a transaction to skip"))?;
    let skip_transactions = values
        .join(",")
        .parse()
        .and_then(SkipTransactions::with_environment)
        .map_err(Fault::invalid)?;
    let owned = take_owned(&mut arguments)?;
    let generated_columns =
        arguments.each("generated_columns", |it| it.text("the name of a column"))?;
    let key_partitions = arguments.optional(|it| it.number("the partitions of keys"))?;
    let settings = Settings {
        events,
        skip_imports: imports.into_iter().collect(),
        skip_transactions,
        owned,
        generated_columns,
        key_partitions: key_partitions.and_then(NonZeroU32::new),
        service,
        has_independent_partitions,
    };
    let marks = Mutex::new(settings.new_marks(options, joins_statements));
    Ok(Call::answer(Arc::new(Table { marks, settings, observer: Mutex::default() })))
}

/// The application's choices, which don't depend on the dialect.
struct Settings {
    events: Events,
    skip_imports: BTreeSet<String>,
    skip_transactions: SkipTransactions,
    owned: OwnedTables,
    generated_columns: Vec<String>,
    key_partitions: Option<NonZeroU32>,
    service: Option<String>,
    has_independent_partitions: bool,
}

impl Settings {
    fn new_marks(&self, options: Options, joins_statements: bool) -> Marks {
        let mut marks = Marks::new(options)
            .cleaning_up()
            .owning(self.owned.clone())
            .declaring(self.events.clone())
            .spreading_keys(self.key_partitions)
            .generating(&self.generated_columns)
            .skipping_imports(self.skip_imports.clone())
            .skipping_transactions(self.skip_transactions.clone());
        if joins_statements {
            marks = marks.joining_statements();
        }
        if self.service.is_some() {
            marks = marks.with_trials();
        }
        if self.has_independent_partitions {
            marks = marks.with_independent_partitions();
        }
        marks
    }
}

pub(crate) fn take_events(arguments: &mut Arguments) -> Result<Events, Fault> {
    Events::parse(arguments.each("events", |it| it.text("the name of an event"))?)
        .map_err(Fault::invalid)
}

pub(crate) fn take_table(arguments: &mut Arguments) -> Result<TableName, Fault> {
    arguments.text("the name of a table")?.parse().map_err(Fault::invalid)
}

pub(crate) struct Table {
    marks: Mutex<Marks>,
    settings: Settings,
    observer: Mutex<Option<Observer>>,
}

impl Table {
    pub(crate) fn marks(&self) -> Marks {
        locked(&self.marks).clone()
    }

    pub(crate) fn events(&self) -> &Events {
        &self.settings.events
    }

    pub(crate) fn trials(&self) -> Option<TrialSettings> {
        Some(TrialSettings {
            service: self.settings.service.clone()?,
            events: self.events().clone(),
        })
    }

    pub(crate) fn observe(&self, observer: &Observer) {
        *locked(&self.observer) = Some(observer.clone());
        self.marks().observe(observer);
    }

    /// Java learns the dialect from its first connection, before any statement runs.
    fn set_dialect(&self, mut given: Arguments) -> Result<(), Fault> {
        let dialect = given.text("a dialect")?.parse().map_err(Fault::invalid)?;
        let options = Options { dialect, ..self.marks().options().clone() };
        let joins_statements = given.flag("whether statements can be joined")?;
        *locked(&self.marks) = self.settings.new_marks(options, joins_statements);
        locked(&self.observer).iter().for_each(|observer| self.marks().observe(observer));
        Ok(())
    }

    /// Takes the partition, the first id, and three lists with an item for each transaction: its event, whether its
    /// group continues, and the id of its import.
    fn apply(&self, mut given: Arguments) -> Result<Call, Fault> {
        let partition = given.partition()?;
        let first = TransactionId(given.number("an id")?);
        let events = given.each("events", |it| it.optional(|it| it.text("an event")))?;
        let count = NonZeroUsize::new(events.len());
        let count = count.ok_or_else(|| Fault::invalid("a batch can't be empty"))?;
        let groups =
            given.each("which groups continue", |it| it.flag("whether a group continues"))?;
        let imports = given
            .each("the ids of imports", |it| it.optional(|it| it.text("the id of an import")))?;
        if groups.len() != count.get() || imports.len() != count.get() {
            return Err(Fault::invalid("the lists of a batch differ in length"));
        }
        let ids = imports.iter().flatten().cloned().collect();
        let selected = Arc::<OnceLock<Vec<Selected>>>::default();
        let result = selected.clone();
        let marks = self.marks();
        let selecting = marks.clone();
        let select = move |skipped_imports| {
            let contents = events.iter().zip(&imports).zip(groups);
            let contents = Vec::from_iter(contents.map(|((event, import), group_continues)| {
                Content { event: event.as_deref(), import: import.as_deref(), group_continues }
            }));
            let (selection, chosen) = selecting.select(&skipped_imports, &contents);
            result.get_or_init(|| chosen);
            selection.with_repairs(repairs_of_resolved(events.iter().map(Option::as_deref)))
        };
        let operation = marks.select_and_apply(partition, first, count, ids, select);
        let operation = operation.map(|result| match result {
            Ok(applied) => ended(count_of(applied)),
            Err(SkipError::Marks(error)) => failed(&error),
            Err(unconfirmed) => list!["failed", "marks", unconfirmed.to_string(), Value::Nothing],
        });
        Ok(start_with(&marks, operation, selected))
    }

    /// Takes the key of a fact and its new value, or `identity`, or a request for a partition's fingerprint, or the name of
    /// an `ImportStep`, the import's id and the step's rows.
    fn fact(&self, mut request: Arguments) -> Result<Call, Fault> {
        let marks = &self.marks();
        let key = request.text("a fact")?;
        if let Some(fact) = DatabaseFact::from_key(&key) {
            let operation = marks.fact(fact, request.log()?.map(|value| value.0));
            return Ok(start(marks, operation.map(|stored| stored.map(encode_fact))));
        }
        if key == "identity" {
            let identified =
                |name: Option<String>| encode_fact(StoredFact::Value(name.is_some().into()));
            return Ok(start(marks, marks.identify().map(move |name| name.map(identified))));
        }
        if key == "fingerprint" {
            let encode = |stored: Option<Fingerprint>| {
                stored.map(|it| list![CreationId(it.hash), it.id.mark()])
            };
            let operation = marks.fingerprint(request.partition()?);
            return Ok(start(marks, operation.map(move |stored| stored.map(encode))));
        }
        if key == "store_fingerprint" {
            let partition = request.partition()?;
            let hash = request.log()?;
            let id = request.optional(Arguments::mark)?.and_then(|mark| mark.id());
            let new = id.zip(hash).map(|(id, hash)| Fingerprint { id, hash: hash.0 });
            return Ok(start(marks, marks.store_fingerprint(partition, new)));
        }
        let id = request.text("the id of an import")?;
        let operation = match key.as_str() {
            "starting" => marks.may_start(id),
            "searched" => {
                let rows = request.each("the first rows", |it| {
                    let mut row = it.pair("a row")?;
                    Ok((row.partition()?, TransactionId(row.number("an id")?)))
                })?;
                marks.import_searched(id, rows).map(|result| result.map(|()| true))
            }
            "importing" => marks.importing(id).map(|result| result.map(|()| true)),
            _ => return Err(Fault::unknown(&key)),
        };
        let encode = |may_go_on: bool| encode_fact(StoredFact::Value(may_go_on.into()));
        Ok(start(marks, operation.map(move |result| result.map(encode))))
    }
}

impl Target for Table {
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        let marks = &self.marks();
        Ok(match name {
            "has_one_writer" => Call::answer(marks.options().dialect.has_one_writer()),
            "is_watched" => Call::answer(marks.options().dialect.has_server()),
            "set_dialect" => self.set_dialect(given).map(Call::answer)?,
            "pool_wait" => {
                Call::answer(marks.pool_wait(given.duration("the time left")?).as_micros() as u64)
            }
            "migrate" => {
                start(marks, marks.migrate(given.each("tables", |it| it.text("a statement"))?))
            }
            "position" => start(
                marks,
                marks
                    .position(given.partition()?)
                    .map(|read| read.map(|Position { mark, log }| list![mark, log])),
            ),
            "stored_mark" => start(marks, marks.stored_mark(given.partition()?)),
            "fact" => self.fact(given.list("a request")?)?,
            "follow" => {
                let partition = given.partition()?;
                let log = take_log(&mut given)?;
                match given.optional(|it| it.list("the former position"))? {
                    None => start(marks, marks.follow(partition, log)),
                    Some(mut position) => {
                        let shared = position.mark()?;
                        let former = take_log(&mut position)?;
                        start(marks, marks.follow_fork(partition, LogFork { former, log, shared }))
                    }
                }
            }
            "apply" => self.apply(given)?,
            "compare" => rows::compare(marks, given)?,
            "snapshot" => {
                let partition = given.optional(Arguments::partition)?;
                let mark = given.optional(Arguments::mark)?.unwrap_or_default();
                start(marks, marks.snapshot(partition.map(|partition| (partition, mark))))
            }
            _ => return Err(Fault::unknown(name)),
        })
    }
}

fn encode_fact(stored: StoredFact) -> Option<Value> {
    match stored {
        StoredFact::Unsupported => None,
        StoredFact::Absent => Some(list![()]),
        StoredFact::Value(value) => Some(list![CreationId(value)]),
    }
}

fn take_log(arguments: &mut Arguments) -> Result<CreationId, Fault> {
    arguments.log()?.ok_or_else(|| Fault::invalid("the id of a log is missing"))
}

/// A language's callback returns either a count or an exception. If some transactions were
/// applied, the next call begins with the one that failed, and reports its error.
fn count_of(Applied { count, error }: Applied<i64>) -> Result<u64, Error> {
    error.filter(|_| count == 0).map_or(Ok(count as u64), Err)
}

fn start<T: Into<Value> + 'static>(
    marks: &Marks,
    operation: Operation<Result<T, Error>, i64>,
) -> Call {
    start_with(marks, operation.map(ended), Arc::default())
}

fn ended<T: Into<Value>>(result: Result<T, Error>) -> Value {
    match result {
        Ok(result) => list!["done", result.into()],
        Err(error) => failed(&error),
    }
}

fn start_with(
    marks: &Marks,
    operation: Operation<Value, i64>,
    selected: Arc<OnceLock<Vec<Selected>>>,
) -> Call {
    let guard = operation.guard().clone();
    let backend = operation.backend().clone();
    Call::answer(Arc::new(Running {
        session: Session { marks: marks.clone(), guard, backend },
        operation: Mutex::new(Some(operation)),
        began: Instant::now(),
        opened: OnceLock::new(),
        selected,
    }))
}

pub(crate) fn failed(error: &Error) -> Value {
    let kind = match error {
        _ if error.went_back() => "went_back",
        _ if error.is_left_to_newer() => "not_yet_known",
        Error::Application { .. } => "application",
        Error::Database { .. } | Error::Unavailable { cause: Some(_), .. } => "database",
        Error::OtherLog { .. } => "other_log",
        _ => "marks",
    };
    list!["failed", kind, error.to_string(), exception_of(error)]
}

/// The number of the language's exception that has caused an error, if there is one.
pub(crate) fn exception_of(error: &Error) -> Value {
    match *error {
        Error::Application { cause, .. }
        | Error::Database { cause, .. }
        | Error::Unavailable { cause: Some(cause), .. } => Value::Number(cause),
        _ => Value::Nothing,
    }
}

/// The database session of an operation, which any thread may ask about.
pub(crate) struct Session {
    pub(crate) marks: Marks,
    pub(crate) guard: Guard,
    pub(crate) backend: Backend,
}

pub(crate) struct Running {
    pub(crate) session: Session,
    /// `None` once it has ended. The guard of a snapshot is used beyond that.
    operation: Mutex<Option<Operation<Value, i64>>>,
    began: Instant,
    /// When the operation ended, which leaves a snapshot open.
    opened: OnceLock<Instant>,
    /// Set once the operation knows which imports are skipped.
    selected: Arc<OnceLock<Vec<Selected>>>,
}

impl Running {
    fn end_snapshot(&self) -> Result<Value, Fault> {
        let Session { marks, guard, backend } = &self.session;
        self.opened.get().into_iter().for_each(|opened| marks.decision_took(opened.elapsed()));
        let ending = marks.end_snapshot(guard, backend, true);
        *locked(&self.operation) = Some(ending.map(|result| match result {
            Ok(()) => list!["done", Value::Nothing],
            Err(stale) => list!["failed", "stale", stale.to_string(), Value::Nothing],
        }));
        self.resume(Reply::Done)
    }

    fn resume(&self, reply: Reply<i64>) -> Result<Value, Fault> {
        let mut slot = locked(&self.operation);
        let mut operation = slot.take().ok_or_else(|| Fault::invalid("the operation has ended"))?;
        Ok(match operation.resume(Time::ZERO + self.began.elapsed(), reply) {
            Next::Step(step) => {
                *slot = Some(operation);
                value_of(
                    step,
                    self.selected.get().map_or(&[], Vec::as_slice),
                    &self.session.backend,
                )
            }
            Next::End(end) => {
                self.opened.get_or_init(Instant::now);
                end
            }
        })
    }
}

impl Target for Running {
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        Ok(Call::answer(match name {
            "next" => self.resume(take_reply(&mut given)?)?,
            "end_snapshot" => self.end_snapshot()?,
            "decline" => self.resume(Reply::Declined)?,
            "fail" => {
                let number = given.number("the number of an exception")?;
                self.resume(Reply::Failed(take_failure(&mut given)?, number))?
            }
            _ => return self.session.call(name, given),
        }))
    }
}

impl Session {
    pub(crate) fn call(&self, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        let guard = &self.guard;
        Ok(Call::answer(match name {
            "watch" => return Ok(start(&self.marks, self.marks.watch(&self.backend).map(Ok))),
            "cancel" => return Ok(start(&self.marks, self.marks.cancel(&self.backend).map(Ok))),
            "check" => guard.check(&given.text("a statement")?).err().map(refusal).into(),
            "check_prepared" => {
                guard.check_prepared(&given.text("a statement")?).err().map(refusal).into()
            }
            "statement_failed" => {
                guard.statement_failed(&take_failure(&mut given)?);
                Value::Nothing
            }
            "key_generated" => {
                guard.key_generated(given.text("a column")?);
                Value::Nothing
            }
            "request_commit" => guard.request_commit().into(),
            "is_interrupted" => self.backend.is_interrupted().into(),
            "may_have_rolled_back" => {
                guard.may_have_rolled_back();
                Value::Nothing
            }
            "rolled_back_to_savepoint" => {
                guard.rolled_back_to_savepoint();
                Value::Nothing
            }
            _ => return Err(Fault::unknown(name)),
        }))
    }
}

pub(crate) fn value_of(step: Step, selected: &[Selected], backend: &Backend) -> Value {
    let positions =
        |range: Range<usize>| Value::from_iter(selected[range].iter().map(|it| it.offset as u64));
    match step {
        Step::Load(range) => list!["load", positions(range)],
        Step::Begin { mode, statements } => {
            let mode = match mode {
                Mode::Autocommit => "autocommit",
                Mode::Write => "write",
                Mode::Read => "read",
            };
            list!["begin", mode, statements.into_iter().collect::<Value>(), backend.cleanup()]
        }
        Step::Execute(statement) => list!["execute", statement.sql],
        Step::Apply(index) => {
            list!["apply", selected[index].offset as u64, selected[index].group_continues]
        }
        Step::ApplyTogether(range) => {
            let groups =
                Value::from_iter(selected[range.clone()].iter().map(|it| it.group_continues));
            list!["apply_together", positions(range), groups]
        }
        Step::Commit => list!["commit"],
        Step::Release { discard } => list!["release", discard],
        Step::Sleep(pause) => list!["sleep", pause.as_micros() as u64],
        Step::Warn(text) => list!["warn", text],
    }
}

/// The first word of the refused statement, or an empty text, and the message.
fn refusal(refusal: Refusal) -> Value {
    let word = match &refusal {
        Refusal::Statement { word, .. } | Refusal::Savepoint { word, .. } => word,
        Refusal::Aborted(_) => "",
    };
    list![word, refusal.to_string()]
}

/// Takes nothing, a list of data sizes, or a row count and the first row.
pub(crate) fn take_reply(given: &mut Arguments) -> Result<Reply<i64>, Fault> {
    Ok(match given.value() {
        Value::Nothing => Reply::Done,
        Value::Number(count) => Reply::Rows(Rows {
            count: count.try_into().unwrap_or(0),
            first: given.each("a row", take_cell)?,
        }),
        sizes => {
            let mut groups = given.list("which groups continue")?;
            Reply::Loaded(Arguments::from(vec![sizes]).each("sizes", |it| {
                Ok(Loaded {
                    bytes: it.number("a size")?,
                    group_continues: groups.flag("whether a group continues")?,
                })
            })?)
        }
    })
}

pub(crate) fn take_owned(given: &mut Arguments) -> Result<OwnedTables, Fault> {
    given.each("the owned tables", |it| it.text("the name of a table")).map(OwnedTables::new)
}

pub(crate) fn take_cell(row: &mut Arguments) -> Result<Cell, Fault> {
    Ok(match row.value() {
        Value::Nothing => Cell::Null,
        Value::Number(number) => Cell::Number(number),
        Value::Text(text) => Cell::Text(text),
        Value::Bytes(bytes) => Cell::Text(String::from_utf8_lossy(&bytes).into_owned()),
        _ => return Err(Fault::invalid("a row may hold only whole numbers and texts")),
    })
}

pub(crate) fn take_failure(given: &mut Arguments) -> Result<Failure, Fault> {
    let kind = match given.text("the kind of an error")?.as_str() {
        "application" => FailureKind::Application,
        "connection" => FailureKind::Connection,
        "operational" => FailureKind::Operational,
        "database" => FailureKind::Database,
        other => return Err(Fault::invalid(format!("{other:?} is not a kind of error"))),
    };
    let sqlstate = given.optional(|it| it.text("an SQLSTATE"))?;
    let code = given.optional(|it| it.number("an error code"))?;
    let message = given.text("a message")?;
    let routine = given.optional(|it| it.text("the routine of an error"))?;
    Ok(Failure { kind, sqlstate, code, message, routine })
}

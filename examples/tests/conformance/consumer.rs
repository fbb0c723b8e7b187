//! The `sqlx` consumer of the conformance suite. `bindings/conformance/README.md` describes its
//! protocol.
#![expect(clippy::print_stdout, reason = "the protocol uses standard output")]

use std::error::Error;
use std::fmt::Display;
use std::iter::successors;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use waltz_client::errors::OutcomeError;
use waltz_client::{
    CallbackError, Client, Decided, PartitionId, PartitionLocalLock, Partitions, SubmitOptions,
    Transaction, TransactionBuilder, Utf8, read_settings,
};
use waltz_sql::sqlx::{
    self, AssertSqlSafe, Encode, FromRow, IntoArguments, MySql, Pool, Postgres, Sqlite, Type,
};
use waltz_sql::{Connection, Events, Reader, SqlApply, SqlCallbacks, SqlDatabase, SqlOptions};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The header of transactions whose id `apply` must not read.
const WITHOUT_ID: u32 = 1;

fn emit(name: &str, value: impl Display) {
    println!("{name}\t{}", value.to_string().replace('\n', " "));
}

async fn wait_at(gate: &str) {
    emit("waiting", gate);
    while Path::new(gate).exists() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn id_of(transaction: &Transaction) -> i64 {
    if transaction.header() == WITHOUT_ID { -1 } else { transaction.id().0.cast_signed() }
}

/// Runs the data of each transaction as a script.
struct Scripts;

impl<DB: SqlDatabase> SqlApply<DB> for Scripts
where
    for<'q> String: Encode<'q, DB> + Type<DB>,
    DB::Arguments: IntoArguments<DB>,
{
    fn events(&self) -> Events {
        Events::all()
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        rows: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        emit("applying", id_of(transaction));
        for line in transaction.data(&Utf8).await?.lines() {
            let [verb, argument, on_error, switch] = line.split('\t').collect::<Vec<_>>()[..]
            else {
                return Err(format!("{line:?} is not a step").into());
            };
            if !switch.is_empty() && !Path::new(switch).exists() {
                continue;
            }
            if let Err(error) = perform(verb, argument, transaction, rows).await {
                emit("raised", &error);
                if on_error != "swallow" {
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}

async fn perform<DB: SqlDatabase>(
    verb: &str,
    argument: &str,
    transaction: &Transaction,
    rows: &mut Connection<'_, DB>,
) -> Result<(), CallbackError>
where
    for<'q> String: Encode<'q, DB> + Type<DB>,
    DB::Arguments: IntoArguments<DB>,
{
    let partition = transaction.partition().0;
    let id = id_of(transaction);
    let insert = |note: &str| {
        let columns = "partition_id, transaction_id, note";
        format!("INSERT INTO applied ({columns}) VALUES ({partition}, {id}, {note})")
    };
    let statement = match verb {
        "insert" => {
            let statement = insert(if DB::NAME == "PostgreSQL" { "$1" } else { "?" });
            rows.execute(sqlx::query(AssertSqlSafe(statement)).bind(argument.to_owned())).await?;
            return Ok(());
        }
        "insert_null" => insert("NULL"),
        "sql" => argument.to_owned(),
        "savepoints" => {
            for statement in [
                "SAVEPOINT one".to_owned(),
                insert("'outer'"),
                "SAVEPOINT two".to_owned(),
                insert("'inner'"),
                "ROLLBACK TO SAVEPOINT two".to_owned(),
            ] {
                rows.execute(AssertSqlSafe(statement)).await?;
            }
            "RELEASE SAVEPOINT one".to_owned()
        }
        "wait" => {
            wait_at(argument).await;
            return Ok(());
        }
        "sleep" => {
            tokio::time::sleep(Duration::from_secs(argument.parse()?)).await;
            return Ok(());
        }
        "fail" => return Err("scripted failure".into()),
        _ => return Err(format!("unknown verb {verb}").into()),
    };
    rows.execute(AssertSqlSafe(statement)).await?;
    Ok(())
}

/// Submits a decision that counts the partition's rows in a snapshot, and returns the reply.
async fn decide<DB: SqlDatabase>(
    client: &Client,
    database: &SqlCallbacks<DB, Scripts>,
    partition: PartitionId,
    arguments: [&str; 3],
) -> String
where
    for<'q> String: Encode<'q, DB> + Type<DB>,
    for<'r> (i64,): FromRow<'r, DB::Row>,
    DB::Arguments: IntoArguments<DB>,
{
    let database = database.clone();
    let arguments = arguments.map(str::to_owned);
    let count_rows = move |mut builder: TransactionBuilder| {
        let database = database.clone();
        let [gate, outcome, query] = arguments.clone();
        async move {
            let mut rows = database.read(&mut builder).await?;
            wait_at(&gate).await;
            if !query.is_empty() {
                rows.fetch_all(sqlx::query(AssertSqlSafe(query))).await?;
            }
            let query =
                format!("SELECT COUNT(*) FROM applied WHERE partition_id = {}", partition.0);
            let (count,): (i64,) = rows.fetch_one(sqlx::query_as(AssertSqlSafe(query))).await?;
            emit("counted", count);
            match outcome.as_str() {
                "raise" => Err(format!("scripted refusal at {count} rows").into()),
                "decline" => Ok(builder.decline(count)),
                _ => {
                    builder.write_lock(PartitionLocalLock::new("rows", 0));
                    builder.data_bytes(format!("insert\t{count}\traise\t"));
                    Ok(builder.commit(count))
                }
            }
        }
    };
    reply_to(client.submit_fn(partition, count_rows).await)
}

/// Performs the reads of a decision, and returns the last number that was read.
async fn perform_reads<DB: SqlDatabase>(
    reads: &str,
    rows: &mut Reader<DB>,
) -> Result<i64, CallbackError>
where
    for<'r> (i64,): FromRow<'r, DB::Row>,
    DB::Arguments: IntoArguments<DB>,
{
    let mut value: i64 = 0;
    for read in reads.split('~') {
        let (verb, argument) = read.split_once('|').ok_or("a read needs a verb")?;
        let statement = AssertSqlSafe(argument.to_owned());
        match verb {
            "query" => value = rows.fetch_one(sqlx::query_scalar(statement)).await?,
            "sql" => rows.execute(statement).await?,
            "fail" => return Err("scripted refusal".into()),
            _ => return Err(format!("unknown verb {verb}").into()),
        }
    }
    Ok(value)
}

/// Starts a decision that appends a script with the number that it reads, and emits its outcome
/// later.
fn submit<DB: SqlDatabase>(
    client: &Client,
    database: &SqlCallbacks<DB, Scripts>,
    [name, partition, timeout, header, arguments @ ..]: [&str; 8],
) -> anyhow::Result<()>
where
    for<'q> String: Encode<'q, DB> + Type<DB>,
    for<'r> (i64,): FromRow<'r, DB::Row>,
    DB::Arguments: IntoArguments<DB>,
{
    let database = database.clone();
    let header = header.parse()?;
    let arguments = arguments.map(str::to_owned);
    let append_script = move |mut builder: TransactionBuilder| {
        let database = database.clone();
        let [lock, gate, reads, script] = arguments.clone();
        async move {
            let mut rows = database.read(&mut builder).await?;
            wait_at(&gate).await;
            let value = perform_reads(&reads, &mut rows).await?;
            if value < 0 {
                return Ok(builder.decline(value));
            }
            if lock == "locked" {
                builder.write_lock(PartitionLocalLock::new("rows", 0));
            } else {
                builder.read_lock(PartitionLocalLock::new("unrelated", 0));
            }
            let script = script.replace('|', "\t").replace('~', "\n");
            builder.header(header).data_bytes(script.replace("{}", &value.to_string()));
            Ok(builder.commit(value))
        }
    };
    let options = match timeout {
        "" => SubmitOptions::default(),
        seconds => SubmitOptions::default().timeout(Duration::from_secs(seconds.parse()?)),
    };
    let call = client.submit_fn_with(PartitionId(partition.parse()?), options, append_script);
    let name = name.to_owned();
    tokio::spawn(async move {
        let reply = reply_to(call.await);
        emit("outcome", format!("{name} {reply}"));
    });
    Ok(())
}

fn reply_to(outcome: Result<Decided<i64>, OutcomeError>) -> String {
    match outcome {
        Ok(Decided { id: Some(id), .. }) => id.0.to_string(),
        Ok(Decided { id: None, value }) => format!("declined {value}"),
        Err(error) => {
            let causes = successors(Some(&error as &dyn Error), |&cause| cause.source());
            format!("failed {}", Vec::from_iter(causes.map(ToString::to_string)).join(": "))
        }
    }
}

/// Serves one application from `start` to `stop`. An error ends the process, which the harness
/// reports.
async fn serve<DB: SqlDatabase>(
    url: &str,
    options: SqlOptions,
    settings: &[(String, String)],
) -> anyhow::Result<()>
where
    for<'q> String: Encode<'q, DB> + Type<DB>,
    for<'r> (i64,): FromRow<'r, DB::Row>,
    DB::Arguments: IntoArguments<DB>,
{
    let database = SqlCallbacks::with_options(Pool::<DB>::connect(url).await?, Scripts, options);
    database.migrate().await?;
    let config = read_settings(std::iter::empty(), settings)?;
    let client = Client::connect(config, database.clone()).await?;
    emit("ok", "");
    for line in std::io::stdin().lines() {
        let line = line?;
        let mut reply = String::new();
        match line.split('\t').collect::<Vec<_>>()[..] {
            ["mount", ref partitions @ ..] => {
                let ids = partitions.iter().map(|partition| partition.parse().map(PartitionId));
                client.set_partitions(Partitions::Only(ids.collect::<Result<_, _>>()?)).await?;
            }
            ["unmount"] => client.set_partitions(Partitions::none()).await?,
            ["flush"] => client.flush().await?,
            ["stall", partition] => {
                let partition = PartitionId(partition.parse()?);
                reply = client.standstills().remove(&partition).unwrap_or_default();
            }
            ["health"] => reply = client.health().problem().unwrap_or_default(),
            ["pending"] => reply = client.pending().to_string(),
            ["decide", partition, gate, outcome, query] => {
                let partition = PartitionId(partition.parse()?);
                reply = decide(&client, &database, partition, [gate, outcome, query]).await;
            }
            ["submit", ref arguments @ ..] => submit(&client, &database, arguments.try_into()?)?,
            ["stop"] => break,
            _ => bail!("unknown command {line:?}"),
        }
        emit("ok", reply);
    }
    client.close().await;
    emit("ok", "");
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let line = std::io::stdin().lines().next().context("there is no command")??;
    let fields: Vec<_> = line.split('\t').collect();
    let ["start", server, url, _, trials, partitions, mount_timeout, generated, _] = fields[..]
    else {
        bail!("the first command must be `start`, not {line:?}");
    };
    let mut options = match trials {
        "" => SqlOptions::default().without_trials(),
        name => SqlOptions::default().trials(name),
    };
    options = options.generated_columns(generated.split(','));
    if partitions == "independent" {
        options = options.independent_partitions();
    }
    let settings = [("server", server), ("partitions", "none"), ("mount_timeout", mount_timeout)]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    match url.split_once(':') {
        Some(("postgresql", _)) => serve::<Postgres>(url, options, &settings).await,
        Some(("mysql", _)) => serve::<MySql>(url, options, &settings).await,
        _ => serve::<Sqlite>(url, options, &settings).await,
    }
}

//! One run of an import, for Python and Java. The binding calls `add` for each batch, with a row in each argument,
//! and then `finish`.
//!
//! `add` waits only for the previous batch, so the application reads its next rows while the client's thread appends. Its
//! result is therefore the progress or the error of that previous batch.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use waltz_client::import::{Import, ImportError, ImportOptions, ImportProgress, ImportRow};
use waltz_client::{Client, time_of_micros};

use crate::callbacks::Callbacks;
use crate::draft::Draft;
use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

struct Importing {
    runtime: Handle,
    /// How many rows the binding has passed.
    received: AtomicU64,
    /// `None` once the run has finished, has failed, or a call of it was cancelled.
    batch: Mutex<Option<Task<Import>>>,
}

/// Work on the client's thread, which ends when this is dropped.
struct Task<T>(JoinHandle<Result<T, ImportError>>);

impl<T> Task<T> {
    async fn result(mut self) -> Result<T, Fault> {
        Ok((&mut self.0).await??)
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Takes the id, whether the rows are jobs, `since` as pairs of a partition and a mark, and `strict`.
fn take_options(mut given: Arguments) -> Result<ImportOptions, Fault> {
    let mut options =
        ImportOptions::new(given.text("the id of an import")?).jobs(given.flag("jobs")?);
    for (partition, mark) in given.each("`since`", |it| {
        let mut pair = it.pair("an entry of `since`")?;
        Ok((pair.partition()?, pair.mark()?))
    })? {
        options = options.since(partition, mark);
    }
    Ok(options.strict(given.flag("strict")?))
}

/// Begins a run, which is a rehearsal if there is a `copy`. It has to run on the client's thread.
pub(crate) async fn open(
    client: Client,
    copy: Option<Callbacks>,
    given: Arguments,
) -> Result<Value, Fault> {
    let options = take_options(given)?;
    let runtime = Handle::current();
    let import = match copy {
        Some(copy) => client.rehearse_import(options, copy).await?,
        None => client.import(options).await?,
    };
    let batch = Mutex::new(Some(Task(runtime.spawn(async move { Ok(import) }))));
    Ok(Arc::new(Importing { runtime, received: AtomicU64::new(0), batch }).into())
}

impl Importing {
    /// Takes a list of the key, the partition, the original time, why the row is doubtful, and the fields of a draft.
    fn take_row(&self, rows: &mut Arguments) -> Result<ImportRow, Fault> {
        let number = self.received.fetch_add(1, Ordering::Relaxed) + 1;
        let mut row = rows.list("a row")?;
        let key = row.text("the key of a row")?;
        take_content(&key, &mut row)
            .map_err(|fault| ImportError::BadRow { number, key, reason: fault.to_string() }.into())
    }

    fn take_rows(&self, mut given: Arguments) -> Result<Vec<ImportRow>, Fault> {
        std::iter::from_fn(|| given.optional(|it| self.take_row(it)).transpose()).collect()
    }

    async fn add(&self, rows: Vec<ImportRow>) -> Result<Value, Fault> {
        let mut batch = self.batch.lock().await;
        let mut import = batch.take().ok_or_else(has_ended)?.result().await?;
        let progress = import.progress();
        *batch = Some(Task(self.runtime.spawn(async move {
            import.add_part(rows).await?;
            Ok(import)
        })));
        Ok(value_of(progress))
    }

    async fn announce(&self, rows: Vec<ImportRow>) -> Result<Value, Fault> {
        let mut batch = self.batch.lock().await;
        let mut import = batch.take().ok_or_else(has_ended)?.result().await?;
        let announcing = async move { Ok((import.announce(rows).await?, import)) };
        let (is_done, import) = Task(self.runtime.spawn(announcing)).result().await?;
        *batch = Some(Task(self.runtime.spawn(async move { Ok(import) })));
        Ok(is_done.into())
    }

    async fn finish(&self) -> Result<Value, Fault> {
        let batch = self.batch.lock().await.take();
        let import = batch.ok_or_else(has_ended)?.result().await?;
        Task(self.runtime.spawn(import.finish())).result().await.map(value_of)
    }
}

fn take_content(key: &str, row: &mut Arguments) -> Result<ImportRow, Fault> {
    let partition = row.partition()?;
    let time = row.optional(|it| {
        time_of_micros(it.number("its time")?)
            .ok_or_else(|| Fault::invalid("its time is out of range"))
    })?;
    let doubt = row.optional(|it| it.text("a doubt"))?;
    let draft = Draft::take(row)?;
    if draft.unless.is_some() {
        return Err(Fault::invalid("it has a condition, but an import checks no conflicts"));
    }
    let row = ImportRow::new(key, partition, draft.into_request());
    Ok(doubt.into_iter().fold(time.into_iter().fold(row, ImportRow::time), ImportRow::doubtful))
}

fn has_ended() -> Fault {
    Fault::invalid("this run of the import has ended")
}

fn value_of(progress: ImportProgress) -> Value {
    list![progress.read, progress.appended, progress.stored]
}

impl Target for Importing {
    /// `convert` ignores its arguments. With it, a binding finds the row that it can't convert to values.
    fn call(self: Arc<Self>, name: &str, given: Arguments) -> Result<Call, Fault> {
        Ok(match name {
            "add" => {
                let rows = self.take_rows(given)?;
                Call::polled(async move { self.add(rows).await })
            }
            "announce" => {
                let rows = self.take_rows(given)?;
                Call::polled(async move { self.announce(rows).await })
            }
            "finish" => Call::polled(async move { self.finish().await }),
            "convert" => Call::answer(()),
            _ => return Err(Fault::unknown(name)),
        })
    }
}

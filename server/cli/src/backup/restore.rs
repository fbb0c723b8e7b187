//! `waltz backup restore`: appends the transactions of a backup file to an empty partition, and verifies the result.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use tokio::time::sleep;
use waltz_admin::command::connect::{ServerArgs, connect, require_partition};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_client::errors::{AppendError, AppendRefusal, FeedError, RefusedAppend};
use waltz_client::tools::silence::silence;
use waltz_client::{
    AppendRequest, Client, EventKind, FeedOptions, Mark, NoDatabase, PartitionId, Partitions,
    Transaction, TransactionId,
};
use waltz_core::limits::Limits;

use super::file::BackupReader;
use super::{progress, verify};

/// Transactions of a batch at most.
const BATCH: usize = 1024;
/// Their bytes at most, unless it is a single one: much less than a message of the client has.
const BATCH_BYTES: usize = 512 << 10;
/// The pause before a batch is sent again to a log that is busy, or at its rate.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// The consumer for whom the log is kept until it was compared with the backup.
const CONSUMER: &str = "backup-restore";

#[derive(Debug, Args)]
#[command(after_help = "\
The command compares the partition with the backup at the end. Run it again if it was interrupted.")]
pub struct RestoreArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The partition to restore to; it must be empty and have no other writers
    #[arg(long, value_name = "P")]
    partition: u32,

    /// The backup file
    #[arg(long, value_name = "FILE")]
    from: PathBuf,

    /// Accept a backup that does not begin with id 0, and give its transactions new ids from 0 on
    #[arg(long)]
    renumber: bool,

    /// Accept a backup with records of workers, whose job ids and deadlines then change, and whose messages can repeat
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(args: RestoreArgs) -> anyhow::Result<Exit> {
    // All of it, before anything is appended.
    let holds = verify(&args.from)?;
    ensure!(
        holds.first == 0 || args.renumber,
        "the backup begins with id {} because earlier transactions were trimmed, but restored ids \
         start at 0; add --renumber if nothing depends on the old ids",
        holds.first
    );
    ensure!(
        args.force || !has_worker_records(&args.from)?,
        "the backup has records of workers. Restored transactions get new commit times, which changes job ids and timers' \
         deadlines, and can repeat messages. To keep the times, restore the whole log with `waltz restore`; to accept \
         the changes, add --force"
    );
    let partition = PartitionId(args.partition);
    // What a log has taken once it takes again.
    let client_config = args.server.config().limits(Limits::WIDEST);
    let client_config = client_config.partitions(Partitions::from_iter([partition]));
    let client = connect(client_config, NoDatabase::newest()).await?;
    require_partition(&client, partition).await?;
    // Otherwise the log could be trimmed by age or size before all of it is there.
    let kept = client.advance_consumer(partition, CONSUMER, Mark::NONE).await;
    kept.with_context(|| format!("could not register the consumer {CONSUMER:?}"))?;
    let restored = restore(&client, partition, &args, holds.records).await;
    let released = client.remove_consumer(partition, CONSUMER).await;
    let (restored, there) = restored?;
    released.with_context(|| {
        format!("all is restored, but the consumer {CONSUMER:?} could not be removed")
    })?;
    client.close().await;
    let mut output = Output::aside();
    match args.server.json {
        true => output
            .json(&serde_json::json!({ "restored": restored, "appended": restored - there }))?,
        false => output.line(format_args!(
            "{restored} transactions are in partition {}, {} of them appended now; all match the \
             backup",
            partition.0,
            restored - there
        ))?,
    }
    output.flush()?;
    Ok(Exit::Success)
}

fn has_worker_records(backup: &Path) -> anyhow::Result<bool> {
    let mut reader = BackupReader::open(backup)?;
    while let Some(record) = reader.next_record()? {
        let kind = EventKind::of(Transaction::of_record(record)?.event());
        if matches!(kind, EventKind::Bookkeeping | EventKind::Envelope) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Appends what the partition lacks, and compares all of it. How many transactions it has then, and had before.
async fn restore(
    client: &Client,
    partition: PartitionId,
    args: &RestoreArgs,
    records: u64,
) -> anyhow::Result<(u64, u64)> {
    let open = || BackupReader::open(&args.from);
    let timeout = args.server.timeout;
    let (mut reader, there) = compare(client, partition, open()?, timeout).await?;
    append(client, partition, &mut reader, there).await?;
    let (reader, restored) = compare(client, partition, open()?, timeout).await?;
    ensure!(
        restored == records && reader.count() == restored,
        "the partition has {restored} transactions of the backup's {records}"
    );
    Ok((restored, there))
}

/// Compares all that the partition holds with the backup's beginning; where the backup goes on, and
/// after how many transactions.
async fn compare(
    client: &Client,
    partition: PartitionId,
    mut reader: BackupReader,
    timeout: Duration,
) -> anyhow::Result<(BackupReader, u64)> {
    let bar = progress("transactions compared");
    let mut feed = client.feed_with(partition, Mark::NONE, FeedOptions::new().until_now());
    let mut compared = 0;
    loop {
        let batch = tokio::select! {
            biased;
            batch = feed.next_batch() => batch,
            why = silence(client, partition, timeout) => bail!(why),
        };
        let batch = match batch {
            None => break,
            Some(Err(FeedError::Trimmed { .. })) => {
                bail!("partition {} was trimmed: choose an empty one", partition.0)
            }
            Some(batch) => batch.context("could not read the log to its end")?,
        };
        for there in batch {
            let id = there.id();
            let Some(record) = reader.next_record()? else {
                bail!("partition {} holds more than the backup: choose an empty one", partition.0)
            };
            let kept = Transaction::of_record(record)?;
            let is_same = there.header() == kept.header()
                && there.event() == kept.event()
                && there.labels().eq(kept.labels())
                && there.locks() == kept.locks()
                && there.tags().eq(kept.tags())
                && there.group_continues() == kept.group_continues()
                && there.bytes().await? == kept.bytes().await?;
            ensure!(
                is_same,
                "transaction {id} of partition {} differs from the backup: choose an empty partition",
                partition.0
            );
            compared += 1;
        }
        bar.set_position(compared);
    }
    bar.finish_and_clear();
    Ok((reader, compared))
}

/// Appends what is left of the backup, batch after batch. What checks locks begins a batch: nothing that it
/// might conflict with is after its mark then.
async fn append(
    client: &Client,
    partition: PartitionId,
    reader: &mut BackupReader,
    there: u64,
) -> anyhow::Result<()> {
    let bar = progress("transactions appended");
    let mut next = there;
    let mut unit = Unit::read(reader).await?;
    while unit.is_some() {
        let at = Mark::before(TransactionId(next));
        let mut batch = Vec::new();
        let mut bytes = 0;
        let belongs = |unit: &Unit, count: usize, bytes: usize| {
            let fits = count < BATCH && bytes + unit.bytes <= BATCH_BYTES;
            count == 0 || fits && !unit.checks_locks
        };
        while let Some(one) = unit.take_if(|one| belongs(one, batch.len(), bytes)) {
            bytes += one.bytes;
            next += one.count;
            batch.push((next - 1, one.request.at(at)));
            unit = Unit::read(reader).await?;
        }
        append_batch(client, partition, &batch).await?;
        bar.set_position(next - there);
    }
    bar.finish_and_clear();
    Ok(())
}

/// Appends requests as soon as the log takes them, and checks that each gets its id.
///
/// On a single thread, the client sends what it is given at once as one message. A log that is at its rate takes such a message or
/// refuses all of it, so that the transactions stay in their order.
async fn append_batch(
    client: &Client,
    partition: PartitionId,
    batch: &[(u64, AppendRequest)],
) -> anyhow::Result<()> {
    let ended = loop {
        let calls: Vec<_> =
            batch.iter().map(|(_, request)| client.append(partition, request.clone())).collect();
        let mut ended = Vec::with_capacity(calls.len());
        for call in calls {
            ended.push(call.await);
        }
        if !ended.iter().all(is_busy) {
            break ended;
        }
        sleep(BUSY_PAUSE).await;
    };
    for (&(expected, _), ended) in batch.iter().zip(ended) {
        let id = ended.with_context(|| {
            format!("transaction {expected} could not be appended; run the command again")
        })?;
        ensure!(
            id.0 == expected,
            "another client is appending to partition {}: choose an empty, unused partition",
            partition.0
        );
    }
    Ok(())
}

fn is_busy(ended: &Result<TransactionId, AppendError>) -> bool {
    matches!(ended, Err(AppendError::Refused(RefusedAppend::Server(AppendRefusal::Busy))))
}

/// One transaction of the backup, or one atomic group.
#[derive(Default)]
struct Unit {
    request: AppendRequest,
    count: u64,
    bytes: usize,
    checks_locks: bool,
}

impl Unit {
    async fn read(reader: &mut BackupReader) -> anyhow::Result<Option<Self>> {
        let mut unit = Self::default();
        while let Some(record) = reader.next_record()? {
            unit.bytes += record.len();
            let transaction = Transaction::of_record(record)?;
            let request = transaction.to_request().await?.forwarded();
            unit.request =
                if unit.count == 0 { request } else { unit.request.followed_by(request) };
            unit.count += 1;
            unit.checks_locks |= transaction.locks().iter().any(|(kind, _)| kind.checks());
            if !transaction.group_continues() {
                return Ok(Some(unit));
            }
        }
        ensure!(
            unit.count == 0,
            "the backup ends inside an atomic group, whose {} transactions were not restored",
            unit.count
        );
        Ok(None)
    }
}

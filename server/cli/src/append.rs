//! `waltz append`: appends one transaction, or one per line of standard input.
//!
//! Results are printed to standard output in input order. Appending continues if standard output is closed: the exit
//! status shows whether everything was committed, and standard error lists the lines that were not.

mod lines;
mod tally;

use std::ffi::OsString;
use std::fs::File;
use std::future::Future;
use std::io::Read;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::task::{self, Poll};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use lines::{Line, Lines};
use serde::Serialize;
use tally::{Fate, Tally};
use tokio::io::BufReader;
use tokio::time::{Instant, sleep};
use waltz_admin::command::connect::{ServerArgs, connect, require_partition};
use waltz_admin::command::exit::{Exit, is_denied_append};
use waltz_admin::command::output::{Output, complain, complain_in_lines};
use waltz_admin::command::window::Window;
use waltz_admin::values::log_mark::{LogMark, reach};
use waltz_client::errors::{AppendError, RefusedAppend, ReservedLabel};
use waltz_client::tools::silence::unanswered;
use waltz_client::{
    Append, AppendRequest, Client, CreationId, LockId, LockKind, NoDatabase, PartitionId,
    Partitions, Tag, TransactionId,
};
use waltz_core::limits::Limits;
use waltz_core::record::{HEADER_BYTES, RecordError};

use crate::signals::DeferredSignal;

/// Lines of standard input that are in flight at once.
const PIPELINE: usize = 1024;
/// No more lines are read while so much data is in flight. A server refuses appends from twice as much on.
const PIPELINE_BYTES: usize = 8 << 20;

/// Silence after which it is said that the cluster is waited for.
const QUIET: Duration = Duration::from_secs(3);

/// How much of standard input is read at once. Each read is handed to another thread and back.
const INPUT_BYTES: usize = 256 << 10;

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("input").required(true).multiple(false))]
#[command(after_help = "Examples:
  waltz append --partition 0 --data 'order 17'
  waltz append --partition 0 --write-lock account:7 --at 0 --data 'deposit 100'
  waltz append --partition 0 - < lines.txt

Exits with 3 on a lock conflict.")]
pub struct AppendArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The partition to append to
    #[arg(long, value_name = "P")]
    partition: u32,

    /// The record's header, a 32-bit number for the application's own use
    #[arg(long, value_name = "N", default_value_t = 0)]
    header: u32,

    /// The name of the event, which readers see before they load the data
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    event: String,

    /// A label to attach to the transaction, such as `traceparent=00-…`
    #[arg(long, value_name = "NAME=TEXT", value_parser = parse_label)]
    label: Vec<(String, String)>,

    /// Refuse the transaction if this lock was changed after --at; otherwise change it. A lock is a name
    /// with a number or a key, as in `account:7` or `user=ada`
    #[arg(long, value_name = "LOCK", requires = "at")]
    write_lock: Vec<Tag>,

    /// Refuse the transaction if this lock was changed after --at
    #[arg(long, value_name = "LOCK", requires = "at")]
    read_lock: Vec<Tag>,

    /// Change this lock without checking it for conflicts
    #[arg(long, value_name = "LOCK")]
    append_lock: Vec<Tag>,

    /// Store the text of each lock, so that readers see it. It can never be erased
    #[arg(long)]
    tags: bool,

    /// The last transaction seen when this one was computed: an id, `none`, or ID@LOG_ID as in 17@00000000000000c5
    #[arg(long, value_name = "HWM")]
    at: Option<LogMark>,

    /// The transaction's data
    #[arg(long, value_name = "TEXT", group = "input", allow_hyphen_values = true)]
    data: Option<OsString>,

    /// Read the data from a file
    #[arg(long, value_name = "FILE", group = "input")]
    file: Option<PathBuf>,

    /// `-`: append each line of standard input as a transaction
    ///
    /// A line ends with a line feed (LF) or with CR and LF; the last one may lack that. Its bytes
    /// are the data as they are, in any encoding, and an empty line is a transaction without data.
    /// A byte order mark at the start of the input is not data. Input in UTF-16 needs one, and is
    /// appended as UTF-8.
    ///
    /// Many lines are in flight at once, and results are printed in order. A refused line does not
    /// hold up the next ones. If the cluster does not answer within --timeout, no more lines are
    /// read. Ctrl-C and SIGTERM also stop the reading. The lines in flight still get their results,
    /// and standard error names the line to resume with.
    ///
    /// The exit status is 0 only if every line is committed. Otherwise standard error names the
    /// first line that is not, and summarizes the others.
    #[arg(value_name = "-", value_parser = ["-"], group = "input")]
    lines: Option<String>,

    /// Maximum record size in bytes, including header and locks
    #[arg(long, value_name = "N", default_value_t = Limits::WIDEST.record)]
    max_record: u32,
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let label = text.split_once('=');
    let (name, text) = label.ok_or("write a label as NAME=TEXT, such as `currency=EUR`")?;
    ReservedLabel::check(name).map_err(|reserved| reserved.to_string())?;
    Ok((name.to_owned(), text.to_owned()))
}

#[derive(Debug, Serialize)]
struct Printed {
    partition: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    conflict: Option<PrintedConflict>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Debug, Serialize)]
struct PrintedConflict {
    id: u64,
    lock: String,
}

pub async fn run(mut args: AppendArgs) -> anyhow::Result<Exit> {
    let end = Instant::now() + args.server.timeout;
    let single = match (args.data.take(), &args.file) {
        (Some(text), _) => Some(Line::Data(text.into_vec().into())),
        (None, Some(path)) => Some(read_file(path, args.max_record)?),
        (None, None) => None,
    };
    let partition = PartitionId(args.partition);
    let limits = Limits { record: args.max_record, ..Limits::WIDEST };
    let config = args
        .server
        .config()
        .partitions(Partitions::from_iter([partition]))
        .max_outstanding(PIPELINE)
        .limits(limits);
    let follows = match current_log(&args).await? {
        Some(log) => NoDatabase::newest().log(log),
        None => NoDatabase::newest(),
    };
    let client = connect(config, follows).await?;
    require_partition(&client, partition).await?;
    if let Some(at) = args.at {
        args.server.require_certain(&client, at).await?;
    }
    let output = Some(Output::aside());
    let mut appender = Appender { client, args, output, exit: Exit::Success, unanswered: None };
    let mut signal = DeferredSignal::listen()?;
    match single {
        Some(data) => appender.append_one(data, end, &mut signal).await,
        None => appender.append_lines(&mut signal).await,
    }
    appender.client.close().await;
    signal.deliver();
    Ok(appender.exit)
}

/// The log to append to, if `--at` names one. After a fork that is the log which has taken its place.
async fn current_log(args: &AppendArgs) -> anyhow::Result<Option<CreationId>> {
    let Some(at) = args.at.filter(|at| at.log.is_some()) else { return Ok(None) };
    let client =
        connect(args.server.config().partitions(Partitions::none()), NoDatabase::newest()).await?;
    let partition = PartitionId(args.partition);
    require_partition(&client, partition).await?;
    let current = reach(&client, partition, at).await?;
    client.close().await;
    Ok(current.or(at.log))
}

/// A file's content, unless no record has room for it.
fn read_file(path: &Path, limit: u32) -> anyhow::Result<Line> {
    let read = || {
        let file = File::open(path)?;
        let mut data = Vec::new();
        let length = file.metadata()?.len();
        file.take(u64::from(limit) + 1).read_to_end(&mut data)?;
        std::io::Result::Ok(match data.len() > limit as usize {
            true => Line::TooLong(length.max(data.len() as u64)),
            false => Line::Data(data.into()),
        })
    };
    read().with_context(|| format!("could not read {}", path.display()))
}

fn say_settling(appends: usize) {
    if appends > 0 {
        complain(format_args!(
            "waiting for the appends in flight ({appends}); another signal leaves them in doubt"
        ));
    }
}

struct Appender {
    client: Client,
    args: AppendArgs,
    /// None once answers can't be written any more.
    output: Option<Output>,
    exit: Exit,
    /// Why the cluster did not answer in time, once that is so.
    unanswered: Option<String>,
}

/// An append in flight, or one that is too long to be sent.
enum Sent {
    Append(Append),
    Refused(AppendError),
}

impl Future for Sent {
    type Output = Result<TransactionId, AppendError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Self::Output> {
        match &mut *self {
            Self::Append(append) => Pin::new(append).poll(cx),
            Self::Refused(error) => Poll::Ready(Err(error.clone())),
        }
    }
}

impl Appender {
    async fn append_one(&mut self, data: Line, end: Instant, signal: &mut DeferredSignal) {
        let left = end.saturating_duration_since(Instant::now());
        let mut sent = self.send(data, |request| request.timeout(left));
        let mut quiet = pin!(sleep(QUIET));
        let mut is_waiting = false;
        let answer = loop {
            tokio::select! {
                biased;
                answer = &mut sent => break answer,
                () = signal.wait() => say_settling(1),
                () = &mut quiet, if !is_waiting => {
                    is_waiting = true;
                    self.say_waiting();
                }
            }
        };
        self.on_answer(answer).await;
        self.flush();
    }

    async fn append_lines(&mut self, signal: &mut DeferredSignal) {
        let input = BufReader::with_capacity(INPUT_BYTES, tokio::io::stdin());
        let mut lines = Lines::new(input, self.args.max_record as usize);
        let mut window = Window::new();
        let mut bytes_in_flight = 0;
        let mut tally = Tally::default();
        let mut is_open = true;
        let mut has_given_up = false;
        // Starts anew with each answer, and with the first line that waits for one.
        let timeout = self.args.server.timeout;
        let mut timer = pin!(sleep(timeout));
        let mut quiet = pin!(sleep(QUIET));
        let mut is_waiting = false;
        while is_open || !window.is_empty() {
            tokio::select! {
                biased;
                () = signal.wait() => {
                    say_settling(window.len());
                    if std::mem::take(&mut is_open) {
                        tally.interrupt();
                    }
                }
                oldest = window.next(), if !window.is_empty() => {
                    let mut ended = Some(oldest);
                    while let Some(((line, bytes), answer)) = ended {
                        bytes_in_flight -= bytes;
                        tally.add(line, self.on_answer(answer).await);
                        ended = window.next_ready().await;
                    }
                    self.flush();
                    is_open &= self.unanswered.is_none();
                    timer.as_mut().reset(Instant::now() + timeout);
                    quiet.as_mut().reset(Instant::now() + QUIET);
                    is_waiting = false;
                }
                () = &mut timer, if !window.is_empty() && !has_given_up => {
                    is_open = false;
                    has_given_up = true;
                    self.give_up().await;
                }
                () = &mut quiet, if !window.is_empty() && !is_waiting => {
                    is_waiting = true;
                    self.say_waiting();
                }
                line = lines.next(), if is_open && window.len() < PIPELINE && bytes_in_flight < PIPELINE_BYTES => match line {
                    // The same Ctrl-C ends the program that writes the input, perhaps in the middle of this line.
                    _ if signal.has_come() => {
                        is_open = false;
                        tally.interrupt();
                    }
                    Ok(Some(line)) => {
                        if window.is_empty() {
                            timer.as_mut().reset(Instant::now() + timeout);
                            quiet.as_mut().reset(Instant::now() + QUIET);
                        }
                        let number = tally.read(&line);
                        let bytes = if let Line::Data(data) = &line { data.len() } else { 0 };
                        bytes_in_flight += bytes;
                        window.push((number, bytes), self.send(line, |request| request));
                    }
                    Ok(None) => is_open = false,
                    Err(error) => {
                        is_open = false;
                        self.exit = Exit::Failure;
                        tally.break_off(&error);
                    }
                }
            }
        }
        if let Some(summary) = tally.summary(self.unanswered.is_some(), self.output.is_some()) {
            complain_in_lines(&summary);
        }
    }

    fn say_waiting(&self) {
        complain(format_args!(
            "partition {} does not answer yet; waiting for up to {:?} (--timeout). `waltz status` shows \
             what is missing",
            self.args.partition, self.args.server.timeout
        ));
    }

    /// Ends what is in flight: what was not sent never will be, the rest is in doubt.
    async fn give_up(&mut self) {
        self.note_silence().await;
        self.client.clone().close().await;
    }

    async fn note_silence(&mut self) {
        if self.unanswered.is_none() {
            let timeout = self.args.server.timeout;
            self.unanswered = Some(unanswered(&self.client, self.partition(), timeout).await);
        }
    }

    fn partition(&self) -> PartitionId {
        PartitionId(self.args.partition)
    }

    fn send(&self, data: Line, with: impl Fn(AppendRequest) -> AppendRequest) -> Sent {
        let data = match data {
            Line::Data(data) => data,
            Line::TooLong(bytes) => {
                let length = usize::try_from(bytes).unwrap_or(usize::MAX);
                let length = length.saturating_add(HEADER_BYTES);
                let error = RecordError::TooLong { length, limit: self.args.max_record };
                return Sent::Refused(AppendError::Refused(RefusedAppend::Record(error)));
            }
        };
        let mut request = AppendRequest::new(data)
            .header(self.args.header)
            .event(&self.args.event)
            .retries(u32::MAX);
        for (name, text) in &self.args.label {
            request = request.label(name, text);
        }
        let AppendArgs { write_lock, read_lock, append_lock, tags, .. } = &self.args;
        for (kind, locks) in LockKind::ALL.into_iter().zip([write_lock, read_lock, append_lock]) {
            for tag in locks {
                request =
                    if *tags { request.tag(kind, tag) } else { request.lock(kind, tag.lock()) };
            }
        }
        if let Some(at) = self.args.at {
            request = request.at(at.mark);
        }
        Sent::Append(self.client.append(self.partition(), with(request)))
    }

    /// As it was given on the command line; the log knows its hash only.
    fn lock_name(&self, id: LockId) -> String {
        let mut locks = self.args.write_lock.iter().chain(&self.args.read_lock);
        locks
            .find(|lock| lock.lock().conflicts_as(id))
            .map_or_else(|| id.to_string(), Tag::to_string)
    }

    /// Prints an answer, and tells what became of the record.
    async fn on_answer(&mut self, answer: Result<TransactionId, AppendError>) -> Fate {
        let partition = self.args.partition;
        let mut printed = Printed { partition, id: None, conflict: None, error: None };
        let fate = match answer {
            Ok(id) => {
                printed.id = Some(id.0);
                Fate::Committed
            }
            Err(AppendError::Conflict { id, lock, .. }) => {
                let lock = self.lock_name(lock);
                let why =
                    format!("conflict: {lock} was changed by {partition}:{id}; apply that first");
                printed.conflict = Some(PrintedConflict { id: id.0, lock });
                if !matches!(self.exit, Exit::Failure | Exit::Denied) {
                    self.exit = Exit::Conflict;
                }
                Fate::Refused(why)
            }
            Err(error) => {
                self.exit = if is_denied_append(&error) { Exit::Denied } else { Exit::Failure };
                if matches!(error, AppendError::TimedOut { .. }) {
                    self.note_silence().await;
                }
                let why = match (&error, self.unanswered.clone()) {
                    (AppendError::TimedOut { .. } | AppendError::Closed, Some(why)) => why,
                    (AppendError::InDoubt(_), Some(why)) => format!("{why}; {error}"),
                    _ => error.to_string(),
                };
                printed.error = Some(why.clone());
                match error {
                    AppendError::InDoubt(_) | AppendError::Abandoned => Fate::InDoubt(why),
                    _ => Fate::Refused(why),
                }
            }
        };
        self.write(|output, json| match (json, &fate) {
            (true, _) => output.json(&printed),
            (false, Fate::Committed) => {
                let id = printed.id.unwrap_or_default();
                output.line(format_args!("{partition}:{id}"))
            }
            (false, Fate::Refused(why) | Fate::InDoubt(why)) => output.line(why),
        });
        fate
    }

    fn flush(&mut self) {
        self.write(|output, _| output.flush());
    }

    /// Writes an answer. Where that fails, such as on a full disk, appending goes on.
    fn write(&mut self, write: impl FnOnce(&mut Output, bool) -> std::io::Result<()>) {
        let Some(output) = &mut self.output else { return };
        if let Err(error) = write(output, self.args.server.json) {
            complain(format_args!("could not print results; appending continues: {error}"));
            self.output = None;
            self.exit = Exit::Failure;
        }
    }
}

//! Implements `JournalPort` with background threads.
//!
//! The writer thread does group commit: it writes everything queued as one batch, syncs, reports the result, and
//! repeats. A slower disk gives larger batches, and no timer is involved. A second thread serves reads. Temporary
//! threads zero-fill spare segments and remove released segments. Two more write the stored index. None of these
//! other threads blocks a sync.
//!
//! After a failed write or sync nothing more is written.

mod index;
mod removals;
mod spares;
mod statistics;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use index::IndexLane;
use removals::Removals;
use spares::Spares;
pub use statistics::JournalStatistics;
use waltz_core::index::jobs::{IndexJob, Lane};
use waltz_core::io::Ticket;
use waltz_core::journal::{Entry, Place};
use waltz_runtime::disk::Disk;
use waltz_runtime::index::IndexRunner;
use waltz_runtime::journal::{Journal, JournalError, Reader, Synced};
use waltz_runtime::{JournalEvent, JournalPort};

use crate::mailbox::{Disconnected, Receiver, Sender, mailbox};

/// The most entries and notes on their way to the writing thread, and so in a batch.
const ENTRIES: usize = 4096;
/// The most reads on their way to the reading thread, and the most of its answers.
const READS: usize = 64;
/// The most reports of the writing thread on their way to the loop.
const REPORTS: usize = 64;

/// What the writing thread is asked for.
#[derive(Debug)]
enum Work {
    Append(Ticket, Entry),
    Release(u32),
    ReplayFrom(u32),
    CheckFiles,
}

/// What the reading thread is asked for.
#[derive(Debug)]
enum Query {
    Read(Ticket, Vec<Place>),
    Index(IndexJob),
    Release(u32),
}

/// The event loop's handle to the journal threads. Dropping it blocks until all flushed entries are durable or failed.
#[derive(Debug)]
pub struct JournalThread {
    /// Not flushed, or there was no room.
    work: VecDeque<Work>,
    to_writer: Sender<Work>,
    from_writer: Receiver<JournalEvent>,
    /// There was no room.
    queries: VecDeque<Query>,
    to_reader: Sender<Query>,
    from_reader: Receiver<JournalEvent>,
    /// What is said of the disk's space.
    from_spares: Receiver<JournalEvent>,
    index_writes: IndexLane,
    index_merges: IndexLane,
    /// It failed, and the loop was told.
    is_over: bool,
    statistics: Arc<JournalStatistics>,
    /// Last, so that it is dropped after the mailboxes: their closing ends the threads.
    _threads: Threads,
}

impl JournalThread {
    /// Starts the threads of an open journal. `disk` is another handle of its directory.
    ///
    /// # Errors
    /// When the operating system has no thread to give.
    pub fn start<D: Disk + Clone>(journal: Journal<D>, disk: D) -> io::Result<Self>
    where
        D::File: 'static,
    {
        // First, so that a failure on the way closes the mailboxes before it is dropped.
        let mut threads = Threads::default();
        let (to_writer, work) = mailbox(ENTRIES);
        let (reports, from_writer) = mailbox(REPORTS);
        let (to_reader, queries) = mailbox(READS);
        let (answers, from_reader) = mailbox(READS);
        let reader = Reader::new(disk.clone());
        let statistics = Arc::new(JournalStatistics::new(journal.segment_count()));
        let (spares, from_spares) = Spares::start(disk.clone())?;
        let lookups = IndexRunner::new(disk.clone(), Arc::default());
        let index_writes = IndexLane::start("index-writes", disk.clone(), &mut threads)?;
        let index_merges = IndexLane::start("index-merges", disk.clone(), &mut threads)?;
        let writer = Writer {
            journal,
            spares,
            removals: Removals::new(disk),
            statistics: statistics.clone(),
        };
        threads.start("journal", move || writer.run(work, reports))?;
        threads.start("journal-reads", move || answer_reads(reader, lookups, queries, answers))?;
        Ok(Self {
            work: VecDeque::new(),
            to_writer,
            from_writer,
            queries: VecDeque::new(),
            to_reader,
            from_reader,
            from_spares,
            index_writes,
            index_merges,
            is_over: false,
            statistics,
            _threads: threads,
        })
    }

    /// What the writing thread counts.
    pub fn statistics(&self) -> Arc<JournalStatistics> {
        self.statistics.clone()
    }

    /// Takes what the threads reported. Ready when there was something.
    fn poll_reports(&mut self, cx: &Context<'_>, events: &mut Vec<JournalEvent>) -> Poll<()> {
        let before = events.len();
        let outcomes = [
            self.from_writer.poll_take(cx, events),
            self.from_reader.poll_take(cx, events),
            self.index_writes.poll(cx, events),
            self.index_merges.poll(cx, events),
        ];
        self.is_over = events[before..].iter().any(|e| matches!(e, JournalEvent::Failed { .. }));
        if !self.is_over && outcomes.contains(&Poll::Ready(Err(Disconnected))) {
            self.is_over = true;
            events.push(JournalEvent::Failed { error: "a thread of the journal panicked".into() });
        }
        // It ends with the writing thread, which says why.
        let _ = self.from_spares.poll_take(cx, events);
        if events.len() > before { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl JournalPort for JournalThread {
    fn append(&mut self, entry: Entry, ticket: Ticket) {
        self.work.push_back(Work::Append(ticket, entry));
    }

    fn read(&mut self, ticket: Ticket, places: Vec<Place>) {
        self.queries.push_back(Query::Read(ticket, places));
    }

    fn release(&mut self, below: u32) {
        self.queries.push_back(Query::Release(below));
        self.work.push_back(Work::Release(below));
    }

    fn replay_from(&mut self, segment: u32) {
        self.work.push_back(Work::ReplayFrom(segment));
    }

    fn index(&mut self, job: IndexJob) {
        match job.lane() {
            Lane::Lookups => self.queries.push_back(Query::Index(job)),
            Lane::Writes => self.index_writes.jobs.push_back(job),
            Lane::Merges => self.index_merges.jobs.push_back(job),
        }
    }

    fn check_files(&mut self) {
        // Checks must not pile up behind a disk that hangs.
        if !matches!(self.work.back(), Some(Work::CheckFiles)) {
            self.work.push_back(Work::CheckFiles);
        }
    }

    fn flush(&mut self) {
        // A thread that is gone has said why, or `poll` will.
        if !self.work.is_empty() {
            let _ = self.to_writer.offer(&mut self.work);
        }
        if !self.queries.is_empty() {
            let _ = self.to_reader.offer(&mut self.queries);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>, events: &mut Vec<JournalEvent>) -> Poll<()> {
        if self.is_over {
            return Poll::Pending;
        }
        if !self.work.is_empty() {
            let _ = self.to_writer.poll_offer(cx, &mut self.work);
        }
        if !self.queries.is_empty() {
            let _ = self.to_reader.poll_offer(cx, &mut self.queries);
        }
        self.poll_reports(cx, events)
    }
}

/// What the writing thread has.
struct Writer<D: Disk> {
    journal: Journal<D>,
    spares: Spares,
    removals: Removals<D>,
    statistics: Arc<JournalStatistics>,
}

impl<D: Disk + Clone> Writer<D> {
    /// Ends once there is nothing left to do and never will be, or after a failure.
    fn run(mut self, mut work: Receiver<Work>, mut reports: Sender<JournalEvent>) {
        let mut taken = Vec::new();
        self.spares.tend(&mut self.journal);
        while work.take(&mut taken).is_ok() {
            match self.turn(taken.drain(..)) {
                // With the loop gone, what it flushed is made durable all the same.
                Ok(Some(Synced { up_to, places })) => {
                    let _ = reports.send(JournalEvent::Durable { up_to, places });
                }
                Ok(None) => {}
                Err(error) => {
                    let _ = reports.send(JournalEvent::Failed { error: error.to_string() });
                    return;
                }
            }
            self.spares.tend(&mut self.journal);
        }
    }

    /// Does what was asked for; returns what became durable by it.
    fn turn(&mut self, work: impl Iterator<Item = Work>) -> Result<Option<Synced>, JournalError> {
        let mut batch = Vec::with_capacity(work.size_hint().0);
        let mut release = None;
        let mut is_check_due = false;
        for work in work {
            match work {
                Work::Append(ticket, entry) => batch.push((ticket, entry)),
                Work::Release(below) => release = release.max(Some(below)),
                Work::ReplayFrom(segment) => self.journal.replay_from(segment),
                Work::CheckFiles => is_check_due = true,
            }
        }
        if is_check_due {
            self.journal.check_files()?;
        }
        let released = match release {
            Some(below) => self.journal.release(below)?,
            None => self.journal.release_due()?,
        };
        self.removals.begin(released);
        if batch.is_empty() {
            return Ok(None);
        }
        let entries = batch.len();
        let bytes = batch.iter().map(|(_, entry)| entry.body.len() as u64).sum();
        let began = Instant::now();
        self.journal.write(batch)?;
        let synced = self.journal.sync()?;
        self.removals.begin(self.journal.take_released());
        self.statistics.batch_synced(entries, bytes, began.elapsed());
        self.statistics.segments_are(self.journal.segment_count());
        Ok(Some(synced))
    }
}

/// Ends once nobody asks, or takes the answers, any more.
fn answer_reads<D: Disk>(
    mut reader: Reader<D>,
    mut lookups: IndexRunner<D>,
    mut queries: Receiver<Query>,
    mut answers: Sender<JournalEvent>,
) {
    let mut taken = Vec::new();
    while queries.take(&mut taken).is_ok() {
        for query in taken.drain(..) {
            let answer = match query {
                Query::Release(below) => {
                    reader.release(below);
                    None
                }
                Query::Read(ticket, places) => {
                    let result = reader.read(&places).map_err(|error| error.to_string());
                    Some(JournalEvent::Read { ticket, result })
                }
                Query::Index(job) => lookups.run(job).map(JournalEvent::Index),
            };
            if answer.is_some_and(|answer| answers.send(answer).is_err()) {
                return;
            }
        }
    }
}

/// Threads that end by themselves, and are waited for.
#[derive(Debug, Default)]
struct Threads(Vec<JoinHandle<()>>);

impl Threads {
    fn start(&mut self, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        self.0.push(thread::Builder::new().name(name.into()).spawn(work)?);
        Ok(())
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        for thread in self.0.drain(..) {
            // A panic was printed where it happened, and the loop told of the failure.
            let _ = thread.join();
        }
    }
}

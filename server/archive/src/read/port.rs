//! Implements `ArchivePort`, through which a node reads trimmed records from the archive. Reads run on a separate
//! thread, so a slow store never blocks the node's event loop.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{self, Receiver, Sender, UnboundedReceiver, UnboundedSender};
use tokio::time::timeout;
use waltz_core::id::CreationId;
use waltz_core::io::{ArchiveFailure, ArchiveRead, ArchiveTicket};
use waltz_core::query::Search;
use waltz_runtime::{ArchiveEvent, ArchivePort};

use crate::read::reader::ArchiveReader;
use crate::statistics::ArchiveStatistics;
use crate::store::Archive;

/// So many reads may wait; more fail at once.
const WAITING: usize = 4096;
/// The maximum number of reads in flight.
const UNDER_WAY: usize = 4;
/// The maximum number of searches in flight.
const SEARCHES: usize = 8;
/// A read that takes longer fails; the store's client notices a silent one sooner.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Loading ahead is given up after this time. Nobody waits for it.
const PREFETCH_TIMEOUT: Duration = Duration::from_secs(600);

type Asked = (ArchiveTicket, ArchiveRead);
type AskedSearch = (ArchiveTicket, CreationId, Search);

/// Reads an archive for a node. Its thread ends with it.
#[derive(Debug)]
pub struct StorePort {
    asked: Sender<Asked>,
    searches: Sender<AskedSearch>,
    /// There are no more of them than were asked and wait.
    answered: UnboundedReceiver<ArchiveEvent>,
    /// What failed at once.
    refused: UnboundedSender<ArchiveEvent>,
    statistics: Arc<ArchiveStatistics>,
}

impl StorePort {
    /// Starts to read an archive, with a cache for so many bytes of records and one as large for its index.
    ///
    /// # Errors
    /// When the system refuses a thread, or what its runtime needs.
    pub fn start(archive: Archive, cache_bytes: u64) -> std::io::Result<Self> {
        let (asked, to_read) = mpsc::channel(WAITING);
        let (searches, to_search) = mpsc::channel(WAITING);
        let (refused, answered) = mpsc::unbounded_channel();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let statistics = Arc::<ArchiveStatistics>::default();
        let archive = archive.counting_in(statistics.clone());
        let reader = Arc::new(ArchiveReader::counting_in(archive, cache_bytes, statistics.clone()));
        let answers = refused.clone();
        thread::Builder::new().name("archive".to_owned()).spawn(move || {
            runtime.spawn(serve_searches(reader.clone(), to_search, answers.clone()));
            runtime.block_on(serve(reader, to_read, answers));
            runtime.shutdown_background();
        })?;
        Ok(Self { asked, searches, answered, refused, statistics })
    }

    /// What its reads come to.
    pub fn statistics(&self) -> Arc<ArchiveStatistics> {
        self.statistics.clone()
    }

    fn refuse(&self, ticket: ArchiveTicket) {
        self.statistics.failed();
        let result =
            Err(ArchiveFailure::Failed { reason: "too many archive reads are queued".to_owned() });
        // This end has the receiver.
        let _ = self.refused.send(ArchiveEvent { ticket, result });
    }
}

impl ArchivePort for StorePort {
    fn read(&mut self, ticket: ArchiveTicket, read: ArchiveRead) {
        self.statistics.asked();
        if self.asked.try_send((ticket, read)).is_err() {
            self.refuse(ticket);
        }
    }

    fn search(&mut self, ticket: ArchiveTicket, creation: CreationId, search: Search) {
        self.statistics.asked();
        if self.searches.try_send((ticket, creation, search)).is_err() {
            self.refuse(ticket);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>, events: &mut Vec<ArchiveEvent>) -> Poll<()> {
        let before = events.len();
        while let Poll::Ready(Some(event)) = self.answered.poll_recv(cx) {
            events.push(event);
        }
        if events.len() > before { Poll::Ready(()) } else { Poll::Pending }
    }
}

async fn serve(
    reader: Arc<ArchiveReader<Archive>>,
    mut to_read: Receiver<Asked>,
    answers: UnboundedSender<ArchiveEvent>,
) {
    let turns = Arc::new(Semaphore::new(UNDER_WAY));
    while let Some((ticket, read)) = to_read.recv().await {
        let Ok(turn) = turns.clone().acquire_owned().await else { return };
        let reader = reader.clone();
        let answers = answers.clone();
        tokio::spawn(async move {
            let result = answer(&reader, ticket, read).await;
            // A node that is gone needs no answer.
            let _ = answers.send(ArchiveEvent { ticket, result });
            drop(turn);
            // Each load ahead follows one of those that are kept, so these are bounded, too.
            let _ = timeout(PREFETCH_TIMEOUT, reader.read_ahead(ticket.partition, read)).await;
        });
    }
}

async fn serve_searches(
    reader: Arc<ArchiveReader<Archive>>,
    mut to_search: Receiver<AskedSearch>,
    answers: UnboundedSender<ArchiveEvent>,
) {
    let turns = Arc::new(Semaphore::new(SEARCHES));
    while let Some((ticket, creation, search)) = to_search.recv().await {
        let Ok(turn) = turns.clone().acquire_owned().await else { return };
        let reader = reader.clone();
        let answers = answers.clone();
        tokio::spawn(async move {
            let result = in_time(reader.search(ticket.partition, creation, search)).await;
            // A node that is gone needs no answer.
            let _ = answers.send(ArchiveEvent { ticket, result });
            let _ =
                timeout(PREFETCH_TIMEOUT, reader.preload_filters(ticket.partition, creation)).await;
            drop(turn);
        });
    }
}

async fn in_time<T>(
    answer: impl Future<Output = Result<T, ArchiveFailure>>,
) -> Result<T, ArchiveFailure> {
    timeout(TIMEOUT, answer).await.unwrap_or_else(|_| {
        Err(ArchiveFailure::Failed {
            reason: format!("no answer in {} seconds", TIMEOUT.as_secs()),
        })
    })
}

async fn answer(
    reader: &ArchiveReader<Archive>,
    ticket: ArchiveTicket,
    read: ArchiveRead,
) -> Result<bytes::Bytes, ArchiveFailure> {
    let answered = in_time(reader.answer(ticket.partition, read)).await;
    if let Err(ArchiveFailure::Failed { .. }) = &answered {
        reader.statistics().failed();
    }
    answered
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use waltz_core::id::{Epoch, Mark, NodeId, SessionId, TransactionId};

    use super::*;
    use crate::store::objects::ObjectSource;
    use crate::testing::{LOG, plain, record, test_object};

    #[tokio::test]
    async fn each_read_is_answered_once() {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
        let (name, bytes) = test_object(0..3);
        let blocks = bytes.len() as u64 - 64;
        archive.write(LOG, name, bytes).await.unwrap();
        let mut port = StorePort::start(archive, 1 << 20).unwrap();
        let session = SessionId { epoch: Epoch(1), server: NodeId(1), nonce: 0 };
        let ticket = |request| ArchiveTicket { partition: LOG.partition, session, request };
        let read = |first| ArchiveRead {
            creation: LOG.creation,
            first: TransactionId(first),
            to: Mark::before(TransactionId(9)),
            max_bytes: 1,
        };
        for request in 0..5 {
            port.read(ticket(request), read(request));
        }
        let mut events = Vec::new();
        while events.len() < 5 {
            poll_fn(|cx| port.poll(cx, &mut events)).await;
        }
        events.sort_by_key(|event| event.ticket);
        let results: Vec<_> = events.into_iter().map(|event| event.result.map(plain)).collect();
        let lacks = Err(ArchiveFailure::Lacks);
        let records = [0, 1, 2].map(|id| Ok(record(id)));
        assert_eq!(results[..3], records);
        assert_eq!(results[3..], [lacks.clone(), lacks]);
        std::fs::remove_dir_all(directory.path()).unwrap();
        port.read(ticket(9), read(7));
        let mut events = Vec::new();
        poll_fn(|cx| port.poll(cx, &mut events)).await;
        let failure = events.pop().unwrap().result.unwrap_err();
        assert!(
            matches!(failure, ArchiveFailure::Failed { reason } if reason.contains("not there"))
        );
        let counted = port.statistics();
        assert_eq!((counted.reads(), counted.failed_reads()), (6, 1));
        assert!(counted.objects() >= 1, "reads at the same time may load one each");
        assert_eq!(counted.bytes(), counted.objects() * blocks);
    }
}

//! Creates spare journal segments on a background thread.
//!
//! This thread is the first to notice a full disk. It notifies the node's event loop, retries periodically, and
//! notifies the loop again when space is available.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use waltz_runtime::JournalEvent;
use waltz_runtime::disk::Disk;
use waltz_runtime::journal::{Journal, Spare, SpareRequest, is_full};

use crate::mailbox::{self, mailbox};

/// How long after a full disk was found it is tried again.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// What is told of the disk's space alternates: more is never on its way.
const REPORTS: usize = 2;

/// The writing thread's end of the thread that makes spares.
#[derive(Debug)]
pub(super) struct Spares {
    state: SpareState,
    /// Dropped first: that ends the thread.
    requests: Option<SyncSender<SpareRequest>>,
    answers: Receiver<Answer>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
enum SpareState {
    Idle,
    InTheMaking,
    /// None could be made. The journal makes its segments itself, and will say what is wrong if
    /// it can't either.
    GivenUp,
}

/// What the thread says to a request.
#[derive(Debug)]
enum Answer {
    /// It waits for room, and answers again once there is.
    DiskIsFull,
    Made(io::Result<Spare>),
}

impl Spares {
    /// Starts the thread. `disk` is another handle of the journal's directory. What is said of its
    /// space comes out of the mailbox.
    pub(super) fn start<D: Disk>(disk: D) -> io::Result<(Self, mailbox::Receiver<JournalEvent>)> {
        let (requests, requested) = sync_channel(1);
        let (answered, answers) = sync_channel(2);
        let (reports, reported) = mailbox(REPORTS);
        let maker = Maker { disk, requested, answered, reports };
        let thread = thread::Builder::new().name("journal-spares".into());
        let thread = Some(thread.spawn(move || maker.run())?);
        let state = SpareState::Idle;
        let requests = Some(requests);
        Ok((Self { state, requests, answers, thread }, reported))
    }

    /// Hands over a spare that is ready and has one made when the journal wants one. Waits only as long
    /// as [`Journal::waits_for_spare`].
    pub(super) fn tend<D: Disk>(&mut self, journal: &mut Journal<D>) {
        loop {
            if matches!(self.state, SpareState::Idle)
                && journal.wants_spare()
                && let Some(requests) = &self.requests
                && requests.try_send(journal.request_spare()).is_ok()
            {
                self.state = SpareState::InTheMaking;
            }
            let answer = match self.state {
                SpareState::InTheMaking if journal.waits_for_spare() => self.answers.recv().ok(),
                SpareState::InTheMaking => self.answers.try_recv().ok(),
                SpareState::Idle | SpareState::GivenUp => None,
            };
            let Some(answer) = answer else { return };
            journal.on_space(matches!(answer, Answer::DiskIsFull));
            match answer {
                Answer::DiskIsFull => {}
                Answer::Made(Ok(spare)) => {
                    journal.add_spare(spare);
                    self.state = SpareState::Idle;
                }
                Answer::Made(Err(error)) => {
                    tracing::warn!(%error, "can't create a spare journal segment");
                    self.state = SpareState::GivenUp;
                }
            }
        }
    }
}

impl Drop for Spares {
    fn drop(&mut self) {
        self.requests = None;
        // A spare that nobody waits for any more is found at the next opening, or not. A panic was
        // printed where it happened.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// What the thread has.
struct Maker<D> {
    disk: D,
    requested: Receiver<SpareRequest>,
    answered: SyncSender<Answer>,
    reports: mailbox::Sender<JournalEvent>,
}

impl<D: Disk> Maker<D> {
    /// Ends once nobody asks any more.
    fn run(mut self) {
        while let Ok(request) = self.requested.recv() {
            let Some(made) = self.make(&request) else { return };
            if self.answered.send(Answer::Made(made)).is_err() {
                return;
            }
        }
    }

    /// Makes a spare, however long there is no room for it; `None`: nobody waits for it any more.
    fn make(&mut self, request: &SpareRequest) -> Option<io::Result<Spare>> {
        let mut made = self.attempt(request);
        if !made.as_ref().is_err_and(is_full) {
            return Some(made);
        }
        self.answered.send(Answer::DiskIsFull).ok()?;
        self.tell(true);
        while made.as_ref().is_err_and(is_full) {
            match self.requested.recv_timeout(LOOK_AGAIN) {
                Err(RecvTimeoutError::Disconnected) => return None,
                Ok(_) | Err(RecvTimeoutError::Timeout) => made = self.attempt(request),
            }
        }
        self.tell(false);
        Some(made)
    }

    fn attempt(&mut self, request: &SpareRequest) -> io::Result<Spare> {
        match self.disk.is_nearly_full() {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => request.fulfil(&mut self.disk),
        }
    }

    /// Says whether the disk is full. A loop that is gone needs not know.
    fn tell(&mut self, is_full: bool) {
        let _ = self.reports.send(JournalEvent::Space { is_full });
    }
}

//! A one-shot channel for the outcome of a call, from the driver (`Waiter`) to the caller's handle (`Awaited`).
//!
//! Calls with adjacent ids share one `CompletionSlab`, in which each has an atomic cell. A commit is written to and
//! read from that cell without a lock. Wakers and all other outcomes are stored in the call's `Note`, under the slab's
//! lock.
//!
//! Nothing is woken or dropped under that lock, because a task or an error may own an end of another call in the same
//! slab.

use std::mem::{replace, take};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use waltz_core_client::CallId;
use waltz_protocol::id::TransactionId;

use crate::connection::channel::call::Call;
use crate::connection::channel::permits::{CallPermits, Taken};
use crate::connection::channel::queue::WeakCallSender;
use crate::values::error::{AppendError, Outcome};

/// The number of calls that share a slab. A single live handle keeps the whole slab allocated, about 1 KiB.
const CALLS: usize = 32;

/// Cell value: the call is in flight, and has no `Note`.
const QUIET: u64 = 0;
/// Cell value: the call's state is in its `Note`.
const NOTED: u64 = 1;
/// The cell of a committed call holds its transaction id plus this offset.
const COMMITTED: u64 = 2;

/// How a call has ended.
#[derive(Debug)]
pub(crate) enum End {
    Committed(TransactionId),
    Append(Box<AppendError>),
    Context(Box<Outcome>),
    Abandoned,
}

#[derive(Debug, Default)]
enum Note {
    #[default]
    None,
    Waits(Waker),
    Ended(End),
    /// The caller's handle was dropped or detached.
    Left,
}

/// The outcomes of a group of calls with adjacent ids.
#[derive(Debug)]
pub(crate) struct CompletionSlab {
    cells: [AtomicU64; CALLS],
    notes: Mutex<[Note; CALLS]>,
    permits: Arc<CallPermits>,
    /// A weak sender: handles don't keep a client open.
    calls: WeakCallSender,
}

/// The slab of the most recent call, for as long as it is in use.
#[derive(Debug, Default)]
pub(crate) struct OpenSlab {
    number: u64,
    slab: Weak<CompletionSlab>,
}

/// The driver's end of the channel, which delivers the outcome. Dropping it abandons the call.
#[derive(Debug)]
pub(crate) struct Waiter {
    /// `None` once the call has ended.
    slab: Option<Arc<CompletionSlab>>,
    call: CallId,
    /// The bytes that the call holds; `None` once its permit was released.
    bytes: Option<usize>,
}

/// The handle's end. Dropping it withdraws the call.
#[derive(Debug)]
pub(crate) struct Awaited {
    /// `None` once the outcome was taken, or the call was detached.
    slab: Option<Arc<CompletionSlab>>,
    call: CallId,
}

/// Creates both ends of a call that has a permit for `bytes` bytes.
#[inline]
pub(crate) fn ends(slab: Arc<CompletionSlab>, call: CallId, bytes: usize) -> (Waiter, Awaited) {
    let awaited = Awaited { slab: Some(slab.clone()), call };
    (Waiter { slab: Some(slab), call, bytes: Some(bytes) }, awaited)
}

impl OpenSlab {
    /// The slab of the next call.
    #[inline]
    pub(crate) fn of(
        &mut self,
        call: CallId,
        new: impl FnOnce() -> CompletionSlab,
    ) -> Arc<CompletionSlab> {
        let number = call.0 / CALLS as u64;
        let open = (number == self.number).then(|| self.slab.upgrade()).flatten();
        open.unwrap_or_else(|| {
            let slab = Arc::new(new());
            *self = Self { number, slab: Arc::downgrade(&slab) };
            slab
        })
    }
}

fn place(call: CallId) -> usize {
    (call.0 % CALLS as u64) as usize
}

fn committed(cell: u64) -> Option<End> {
    cell.checked_sub(COMMITTED).map(|id| End::Committed(TransactionId(id)))
}

impl CompletionSlab {
    pub(crate) fn new(permits: Arc<CallPermits>, calls: WeakCallSender) -> Self {
        let (cells, notes) = Default::default();
        Self { cells, notes, permits, calls }
    }

    fn notes(&self) -> MutexGuard<'_, [Note; CALLS]> {
        // Poisoning is harmless: no panic can leave the notes inconsistent.
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn settle(&self, place: usize, end: End) {
        if let End::Committed(id) = &end
            && let Some(cell) = id.0.checked_add(COMMITTED)
        {
            if self.cells[place].swap(cell, Ordering::AcqRel) == NOTED {
                let note = take(&mut self.notes()[place]);
                note.wake();
            }
            return;
        }
        let mut notes = self.notes();
        if !matches!(notes[place], Note::Left) {
            self.cells[place].store(NOTED, Ordering::Release);
            let note = replace(&mut notes[place], Note::Ended(end));
            drop(notes);
            note.wake();
        }
    }

    /// Takes a call's outcome, or stores `note` if the call is still in flight.
    #[inline]
    fn end_or(&self, place: usize, note: impl FnOnce() -> Note) -> Option<End> {
        let cell = self.cells[place].load(Ordering::Acquire);
        // A committed call needs no cleanup here: the driver removes its note.
        committed(cell).or_else(|| self.end_or_noted(place, note()))
    }

    fn end_or_noted(&self, place: usize, note: Note) -> Option<End> {
        let mut notes = self.notes();
        let cell =
            self.cells[place].compare_exchange(QUIET, NOTED, Ordering::AcqRel, Ordering::Acquire);
        if let Some(end) = cell.err().and_then(committed) {
            drop(notes);
            return Some(end);
        }
        let (former, _unused) = match notes[place] {
            Note::Ended(_) => (take(&mut notes[place]), Some(note)),
            _ => (replace(&mut notes[place], note), None),
        };
        drop(notes);
        if let Note::Ended(end) = former { Some(end) } else { None }
    }
}

impl Note {
    fn wake(self) {
        if let Self::Waits(task) = self {
            task.wake();
        }
    }
}

impl Waiter {
    pub(crate) fn call(&self) -> CallId {
        self.call
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.slab.is_none()
    }

    /// Releases the permit, then notifies the caller. Only the first outcome counts.
    #[inline]
    pub(crate) fn end(&mut self, end: End) {
        let Some(slab) = self.slab.take() else { return };
        // A caller that sees the outcome must find the permit released.
        if let Some(taken) = self.take_permit() {
            slab.permits.free(taken);
        }
        slab.settle(place(self.call), end);
    }

    /// Takes the permit, unless it was already taken. The caller must release it.
    #[inline]
    pub(crate) fn take_permit(&mut self) -> Option<Taken> {
        self.bytes.take().map(|bytes| Taken { calls: 1, bytes })
    }
}

impl Drop for Waiter {
    #[inline]
    fn drop(&mut self) {
        if self.slab.is_some() {
            self.end(End::Abandoned);
        }
    }
}

impl Awaited {
    pub(crate) fn call(&self) -> CallId {
        self.call
    }

    /// Ready when the call has ended, and then not to be polled again.
    #[inline]
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        let slab = self.slab.as_ref().expect("polled after it ended");
        let Some(end) = slab.end_or(place(self.call), || Note::Waits(cx.waker().clone())) else {
            return Poll::Pending;
        };
        self.slab = None;
        Poll::Ready(end)
    }

    /// Lets the call continue, and discards its outcome.
    pub(crate) fn detach(mut self) {
        self.leave();
    }

    /// Stops waiting for the outcome. Returns the slab if the call is still in flight.
    fn leave(&mut self) -> Option<Arc<CompletionSlab>> {
        self.slab.take().filter(|slab| slab.end_or(place(self.call), || Note::Left).is_none())
    }
}

impl Drop for Awaited {
    #[inline]
    fn drop(&mut self) {
        if self.slab.is_some()
            && let Some(calls) = self.leave().and_then(|slab| slab.calls.upgrade())
        {
            // A driver that is gone has ended every call.
            let _ = calls.send(Call::Cancel { call: self.call });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::AtomicBool;
    use std::task::Wake;
    use std::thread;

    use super::*;
    use crate::connection::channel::permits::tests::call_permits;
    use crate::values::error::SubmitError;

    fn commit(id: u64) -> End {
        End::Committed(TransactionId(id))
    }

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Release);
        }
    }

    #[tokio::test]
    async fn a_waiter_is_woken_after_its_permit_is_released() {
        for id in [0, 7, u64::MAX] {
            let (permits, calls) = call_permits(1);
            let (mut waiter, mut awaited) = permits.admit(10, &calls).expect("room");
            let waiting = tokio::spawn(async move {
                let end = poll_fn(|cx| awaited.poll(cx)).await;
                matches!(end, End::Committed(found) if found.0 == id) && permits.pending() == 0
            });
            tokio::task::yield_now().await;
            waiter.end(commit(id));
            waiter.end(commit(8));
            assert!(waiter.take_permit().is_none(), "its room was given back");
            assert!(waiting.await.expect("no panic"));
        }
    }

    #[test]
    fn who_left_is_not_woken() {
        let (permits, calls) = call_permits(1);
        let (mut waiter, mut awaited) = permits.admit(10, &calls).expect("room");
        let task = Arc::new(Woken::default());
        assert!(awaited.poll(&mut Context::from_waker(&task.clone().into())).is_pending());
        awaited.detach();
        assert_eq!(Arc::strong_count(&task), 1, "its task can go");
        waiter.end(commit(7));
        assert!(!task.0.load(Ordering::Acquire));
    }

    #[tokio::test]
    async fn a_dropped_waiter_abandons_the_call() {
        let (permits, calls) = call_permits(1);
        let (waiter, mut awaited) = permits.admit(10, &calls).expect("room");
        drop(waiter);
        assert!(matches!(poll_fn(|cx| awaited.poll(cx)).await, End::Abandoned));
        assert_eq!(permits.pending(), 0);
    }

    #[test]
    fn an_error_is_dropped_with_its_handle_although_the_slab_stays() {
        #[derive(Debug, thiserror::Error)]
        #[error("it owns something")]
        struct Owning(Arc<()>);

        let (permits, calls) = call_permits(3);
        let owned = Arc::new(());
        let [_stays, mut early, mut late] =
            [(); 3].map(|()| permits.admit(0, &calls).expect("room"));
        let failure = || {
            let error = SubmitError::Context(Owning(owned.clone()).into());
            End::Context(Box::new(Outcome::Failed(error)))
        };
        early.1.detach();
        early.0.end(failure());
        late.0.end(failure());
        assert_eq!(Arc::strong_count(&owned), 2);
        late.1.detach();
        assert_eq!(Arc::strong_count(&owned), 1);
    }

    #[test]
    fn each_call_gets_its_own_end_and_its_task_is_woken_whichever_thread_is_first() {
        let (permits, calls) = call_permits(1);
        let (sender, waiters) = std::sync::mpsc::channel::<Waiter>();
        let end_of = |call: u64| if call.is_multiple_of(3) { End::Abandoned } else { commit(call) };
        let driver = thread::spawn(move || {
            waiters.iter().for_each(|mut waiter| waiter.end(end_of(waiter.call.0)));
        });
        let mut kept = Vec::new();
        for call in 0..5000 {
            let (waiter, mut awaited) = permits.admit(1, &calls).expect("the last one has ended");
            kept.extend(awaited.slab.clone());
            sender.send(waiter).expect("the driver runs");
            let mut task = Arc::new(Woken::default());
            let mut was_pending = false;
            let end = loop {
                let next = Arc::new(Woken::default());
                match awaited.poll(&mut Context::from_waker(&next.clone().into())) {
                    Poll::Ready(end) => break end,
                    Poll::Pending => (task, was_pending) = (next, true),
                }
                thread::yield_now();
            };
            while was_pending && !task.0.load(Ordering::Acquire) {
                thread::yield_now();
            }
            assert_eq!(format!("{end:?}"), format!("{:?}", end_of(call)));
        }
        drop(sender);
        driver.join().expect("no panic");
    }
}

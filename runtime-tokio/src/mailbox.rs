//! A bounded FIFO channel between a node's event loop and the journal threads, which sends and receives in batches.
//!
//! Either end may be a task that polls or a thread that blocks. Both share one state under one lock, which is never
//! held during other work. The end that changes the state checks under the lock whether the other end is waiting, and
//! wakes it after unlocking.
//!
//! Messages that were sent before the sender was dropped can still be received.
//!
//! The parent module supplies the lock types, so that `tests/machine/interleavings.rs` can run this code under loom.

use std::collections::VecDeque;
use std::sync::PoisonError;
use std::task::{Context, Poll, Waker};

use super::sync::{Arc, Condvar, Mutex, MutexGuard};

/// The other end is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Disconnected;

/// The end that puts in.
#[derive(Debug)]
pub(crate) struct Sender<T>(Arc<Shared<T>>);

/// The end that takes out.
#[derive(Debug)]
pub(crate) struct Receiver<T>(Arc<Shared<T>>);

/// A mailbox for at most `capacity` items.
pub(crate) fn mailbox<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    assert!(capacity > 0, "a mailbox holds something");
    let state = State {
        items: Vec::new(),
        disconnected: false,
        sender: Waiting::Nobody,
        receiver: Waiting::Nobody,
    };
    let shared = Shared {
        capacity,
        state: Mutex::new(state),
        room_came: Condvar::new(),
        items_came: Condvar::new(),
    };
    let shared = Arc::new(shared);
    (Sender(shared.clone()), Receiver(shared))
}

#[derive(Debug)]
struct Shared<T> {
    capacity: usize,
    state: Mutex<State<T>>,
    room_came: Condvar,
    items_came: Condvar,
}

#[derive(Debug)]
struct State<T> {
    items: Vec<T>,
    disconnected: bool,
    sender: Waiting,
    receiver: Waiting,
}

/// Who waits at one end. Known so that nobody is woken in vain: that would be a system call.
#[derive(Debug)]
enum Waiting {
    Nobody,
    Task(Waker),
    Thread,
}

impl Waiting {
    fn set_task(&mut self, cx: &Context<'_>) {
        match self {
            Self::Task(waker) => waker.clone_from(cx.waker()),
            other => *other = Self::Task(cx.waker().clone()),
        }
    }

    /// Nobody waits from now on; whoever did is to be woken once the lock is released.
    fn end(&mut self) -> Self {
        std::mem::replace(self, Self::Nobody)
    }

    fn wake(self, thread: &Condvar) {
        match self {
            Self::Nobody => {}
            Self::Task(waker) => waker.wake(),
            Self::Thread => thread.notify_one(),
        }
    }
}

impl<T> Shared<T> {
    fn lock(&self) -> MutexGuard<'_, State<T>> {
        // Nothing panics while it holds the lock, and if it did the state would still be whole.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(
        &self,
        condition: &Condvar,
        state: MutexGuard<'a, State<T>>,
    ) -> MutexGuard<'a, State<T>> {
        condition.wait(state).unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves as many items as there is room for; tells the receiver if there are any.
    fn put(&self, mut state: MutexGuard<'_, State<T>>, items: &mut VecDeque<T>) {
        let count = items.len().min(self.capacity - state.items.len());
        if count == 0 {
            return;
        }
        state.items.extend(items.drain(..count));
        let receiver = state.receiver.end();
        drop(state);
        receiver.wake(&self.items_came);
    }

    /// Moves all items out; tells the sender.
    fn take(&self, mut state: MutexGuard<'_, State<T>>, items: &mut Vec<T>) {
        if items.is_empty() {
            std::mem::swap(items, &mut state.items);
        } else {
            items.append(&mut state.items);
        }
        let sender = state.sender.end();
        drop(state);
        sender.wake(&self.room_came);
    }

    fn disconnect(&self) {
        let mut state = self.lock();
        state.disconnected = true;
        let sender = state.sender.end();
        let receiver = state.receiver.end();
        drop(state);
        sender.wake(&self.room_came);
        receiver.wake(&self.items_came);
    }
}

impl<T> Sender<T> {
    /// Moves the first of `items` in, as many as there is room for.
    pub(crate) fn offer(&mut self, items: &mut VecDeque<T>) -> Result<(), Disconnected> {
        let state = self.0.lock();
        if state.disconnected {
            return Err(Disconnected);
        }
        self.0.put(state, items);
        Ok(())
    }

    /// Moves the first of `items` in, as many as there is room for. Ready once that was all;
    /// otherwise the task is woken when there is room again.
    pub(crate) fn poll_offer(
        &mut self,
        cx: &Context<'_>,
        items: &mut VecDeque<T>,
    ) -> Poll<Result<(), Disconnected>> {
        let mut state = self.0.lock();
        if state.disconnected {
            return Poll::Ready(Err(Disconnected));
        }
        let fits = items.len() <= self.0.capacity - state.items.len();
        if !fits {
            state.sender.set_task(cx);
        }
        self.0.put(state, items);
        if fits { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Moves an item in, and blocks the thread until there is room for it.
    pub(crate) fn send(&mut self, item: T) -> Result<(), Disconnected> {
        let mut state = self.0.lock();
        while state.items.len() == self.0.capacity && !state.disconnected {
            state.sender = Waiting::Thread;
            state = self.0.wait(&self.0.room_came, state);
        }
        if state.disconnected {
            return Err(Disconnected);
        }
        state.items.push(item);
        let receiver = state.receiver.end();
        drop(state);
        receiver.wake(&self.0.items_came);
        Ok(())
    }
}

impl<T> Receiver<T> {
    /// Appends everything there is to `items`; otherwise the task is woken when something comes.
    pub(crate) fn poll_take(
        &mut self,
        cx: &Context<'_>,
        items: &mut Vec<T>,
    ) -> Poll<Result<(), Disconnected>> {
        let mut state = self.0.lock();
        if !state.items.is_empty() {
            self.0.take(state, items);
            Poll::Ready(Ok(()))
        } else if state.disconnected {
            Poll::Ready(Err(Disconnected))
        } else {
            state.receiver.set_task(cx);
            Poll::Pending
        }
    }

    /// Appends everything there is to `items`, and blocks the thread until there is something.
    pub(crate) fn take(&mut self, items: &mut Vec<T>) -> Result<(), Disconnected> {
        let mut state = self.0.lock();
        while state.items.is_empty() {
            if state.disconnected {
                return Err(Disconnected);
            }
            state.receiver = Waiting::Thread;
            state = self.0.wait(&self.0.items_came, state);
        }
        self.0.take(state, items);
        Ok(())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.disconnect();
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.0.disconnect();
    }
}

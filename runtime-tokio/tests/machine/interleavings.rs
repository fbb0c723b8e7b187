//! Tries every interleaving of the two ends of a mailbox, with loom's locks. A lost wake-up shows as a deadlock,
//! which loom reports.

use loom::sync;

#[path = "../../src/mailbox.rs"]
mod mailbox;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use loom::thread;
use mailbox::{Disconnected, Receiver, mailbox};

const ITEMS: [u32; 3] = [1, 2, 3];

/// Wakes a task. With loom's own waker, each change of its reference count would multiply the interleavings.
#[derive(Default)]
struct Bell(sync::Notify);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.0.notify();
    }
}

/// Polls a task again whenever it is woken, and once without that.
fn block_on<T>(task: impl Future<Output = T>) -> T {
    let bell = Arc::new(Bell::default());
    let mut task = pin!(task);
    let waker = Waker::from(bell.clone());
    loop {
        if let Poll::Ready(value) = task.as_mut().poll(&mut Context::from_waker(&waker)) {
            return value;
        }
        bell.0.wait();
    }
}

async fn poll_all(receiver: &mut Receiver<u32>, capacity: usize) -> Vec<u32> {
    let mut all = Vec::new();
    loop {
        let mut taken = Vec::new();
        if poll_fn(|cx| receiver.poll_take(cx, &mut taken)).await.is_err() {
            return all;
        }
        assert!((1..=capacity).contains(&taken.len()));
        all.extend(taken);
    }
}

fn take_all(receiver: &mut Receiver<u32>, capacity: usize) -> Vec<u32> {
    let mut all = Vec::new();
    loop {
        let mut taken = Vec::new();
        if receiver.take(&mut taken).is_err() {
            return all;
        }
        assert!((1..=capacity).contains(&taken.len()));
        all.extend(taken);
    }
}

#[test]
fn a_task_sends_to_a_thread() {
    for capacity in [1, 2] {
        loom::model(move || {
            let (mut sender, mut receiver) = mailbox(capacity);
            let thread = thread::spawn(move || take_all(&mut receiver, capacity));
            let mut items = VecDeque::from(ITEMS);
            sender.offer(&mut items).unwrap();
            block_on(poll_fn(|cx| sender.poll_offer(cx, &mut items))).unwrap();
            drop(sender);
            assert_eq!(thread.join().unwrap(), ITEMS);
        });
    }
}

#[test]
fn a_thread_sends_to_a_task() {
    for capacity in [1, 2] {
        loom::model(move || {
            let (mut sender, mut receiver) = mailbox(capacity);
            let thread = thread::spawn(move || {
                ITEMS.into_iter().for_each(|item| sender.send(item).unwrap());
            });
            assert_eq!(block_on(poll_all(&mut receiver, capacity)), ITEMS);
            thread.join().unwrap();
        });
    }
}

#[test]
fn a_receiver_that_goes_away_releases_a_waiting_sender() {
    loom::model(|| {
        let (mut sender, mut receiver) = mailbox(1);
        let thread = thread::spawn(move || {
            let mut taken = Vec::new();
            receiver.take(&mut taken).unwrap();
        });
        let mut outcome = Ok(());
        while outcome.is_ok() {
            outcome = sender.send(1);
        }
        assert_eq!(outcome, Err(Disconnected));
        thread.join().unwrap();
    });
}

#[test]
fn a_receiver_that_goes_away_releases_a_waiting_task() {
    loom::model(|| {
        let (mut sender, receiver) = mailbox(1);
        let thread = thread::spawn(move || drop(receiver));
        let mut items = VecDeque::from(ITEMS);
        let outcome = block_on(poll_fn(|cx| sender.poll_offer(cx, &mut items)));
        assert_eq!(outcome, Err(Disconnected));
        thread.join().unwrap();
    });
}

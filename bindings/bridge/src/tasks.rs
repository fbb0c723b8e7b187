//! The queue of callback tasks, on which several threads of Python or Java wait.
//!
//! A task wakes only the thread that began to wait last, whose stack is most likely still in the processor's caches. A
//! mutex around the channel would take the threads in turn, and wake a second one for each task to hand the mutex over.

use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::mpsc::UnboundedReceiver;

use crate::engine::locked;
use crate::value::Value;

pub(crate) struct Tasks {
    channel: Mutex<Channel>,
    idle: Arc<Idle>,
    waits: AtomicU64,
}

struct Channel {
    receiver: UnboundedReceiver<Value>,
    /// The next task, if it has been received already.
    next: Poll<Option<Value>>,
    /// The waker of [`Idle`].
    waker: Waker,
}

impl Channel {
    /// Whether there is a task, or the channel has closed. Otherwise either of these wakes a thread.
    fn is_ready(&mut self) -> bool {
        if self.next.is_pending() {
            self.next = self.receiver.poll_recv(&mut Context::from_waker(&self.waker));
        }
        self.next.is_ready()
    }
}

/// The number and the waker of each wait, oldest first.
#[derive(Default)]
struct Idle(Mutex<Vec<(u64, Waker)>>);

impl Idle {
    fn insert(&self, number: u64, waker: &Waker) {
        let mut waits = locked(&self.0);
        match waits.binary_search_by_key(&number, |(number, _)| *number) {
            Ok(index) => waits[index].1.clone_from(waker),
            Err(index) => waits.insert(index, (number, waker.clone())),
        }
    }

    fn wake_latest(&self) {
        let latest = locked(&self.0).pop();
        latest.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

impl Wake for Idle {
    fn wake(self: Arc<Self>) {
        self.wake_latest();
    }
}

/// A call of [`Tasks::next`]. However it ends, it leaves the remaining tasks to another thread.
struct Wait<'a> {
    tasks: &'a Tasks,
    number: u64,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let Tasks { channel, idle, .. } = self.tasks;
        locked(&idle.0).retain(|(number, _)| *number != self.number);
        if locked(channel).is_ready() {
            idle.wake_latest();
        }
    }
}

impl Tasks {
    pub(crate) fn new(receiver: UnboundedReceiver<Value>) -> Self {
        let idle = Arc::<Idle>::default();
        let channel = Channel { receiver, next: Poll::Pending, waker: idle.clone().into() };
        Self { channel: Mutex::new(channel), idle, waits: AtomicU64::new(0) }
    }

    /// Returns the next task, or `None` once the client has stopped.
    pub(crate) async fn next(&self) -> Option<Value> {
        let wait = Wait { tasks: self, number: self.waits.fetch_add(1, Ordering::Relaxed) };
        poll_fn(|cx| {
            // This comes first, so that a task which arrives during the check finds the waker.
            self.idle.insert(wait.number, cx.waker());
            let mut channel = locked(&self.channel);
            match channel.is_ready() {
                true => std::mem::replace(&mut channel.next, Poll::Pending),
                false => Poll::Pending,
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::atomic::AtomicBool;

    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    struct Thread<'a> {
        next: Pin<Box<dyn Future<Output = Option<Value>> + 'a>>,
        woken: Arc<Woken>,
    }

    impl<'a> Thread<'a> {
        fn waiting_on(tasks: &'a Tasks) -> Self {
            let mut thread = Self { next: Box::pin(tasks.next()), woken: Arc::default() };
            assert!(thread.poll().is_pending());
            thread
        }

        fn poll(&mut self) -> Poll<Option<Value>> {
            self.next.as_mut().poll(&mut Context::from_waker(&self.woken.clone().into()))
        }

        fn is_woken(&self) -> bool {
            self.woken.0.load(Ordering::Relaxed)
        }
    }

    #[test]
    fn each_task_wakes_one_thread_and_closing_wakes_the_others() {
        let (sender, receiver) = unbounded_channel();
        let tasks = Tasks::new(receiver);
        let mut threads = [(); 4].map(|()| Thread::waiting_on(&tasks));
        assert!(sender.send(Value::Number(1)).is_ok());
        assert!(sender.send(Value::Number(2)).is_ok());
        assert!(matches!(threads[3].poll(), Poll::Ready(Some(Value::Number(1)))));
        assert!(matches!(threads[2].poll(), Poll::Ready(Some(Value::Number(2)))));
        assert_eq!(threads.each_ref().map(Thread::is_woken), [false, false, true, true]);
        drop(sender);
        for thread in threads[..2].iter_mut().rev() {
            assert!(thread.is_woken());
            assert!(matches!(thread.poll(), Poll::Ready(None)));
        }
    }

    #[test]
    fn a_cancelled_wait_leaves_its_task_to_another_thread() {
        let (sender, receiver) = unbounded_channel();
        let tasks = Tasks::new(receiver);
        let mut earlier = Thread::waiting_on(&tasks);
        let cancelled = Thread::waiting_on(&tasks);
        assert!(sender.send(Value::Number(1)).is_ok());
        drop(cancelled);
        assert!(earlier.is_woken());
        assert!(matches!(earlier.poll(), Poll::Ready(Some(Value::Number(1)))));
    }
}

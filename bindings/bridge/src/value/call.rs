//! An in-flight call from Python or Java into the Rust client: a future that any thread can poll or block on.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use waltz_client::{Append, Client, Transaction};

use crate::value::Value;
use crate::value::fault::Fault;

/// The result of a call.
pub type Ended = Result<Value, Fault>;

/// An in-flight call. Any thread may poll it, and dropping it cancels it.
pub struct Call(Kind);

enum Kind {
    /// `None` once the result was taken.
    Ended(Option<Ended>),
    Append(Append),
    /// A future that advances only while it is polled, so dropping it loses no result.
    Polled(Pin<Box<dyn Future<Output = Ended> + Send>>),
    Spawned(JoinHandle<Ended>),
}

impl Call {
    /// A call that has ended.
    pub fn ended(ended: Ended) -> Self {
        Self(Kind::Ended(Some(ended)))
    }

    /// Loads the data of one of [`Value::Transactions`].
    pub fn data_of(transaction: Transaction, client: Option<Client>) -> Self {
        Self::polled(async move {
            let transaction = match client {
                Some(client) => client.fetch(transaction.partition(), transaction.id()).await?,
                None => transaction,
            };
            Ok(transaction.bytes().await?.into())
        })
    }

    pub(crate) fn answer(value: impl Into<Value>) -> Self {
        Self::ended(Ok(value.into()))
    }

    pub(crate) fn append(append: Append) -> Self {
        Self(Kind::Append(append))
    }

    /// A call that makes progress only while it is polled.
    pub fn polled(future: impl Future<Output = Ended> + Send + 'static) -> Self {
        Self(Kind::Polled(Box::pin(future)))
    }

    pub(crate) fn spawned(task: JoinHandle<Ended>) -> Self {
        Self(Kind::Spawned(task))
    }

    /// Polls for the result, which is returned only once.
    pub fn poll(&mut self, waker: &Waker) -> Poll<Ended> {
        let cx = &mut Context::from_waker(waker);
        let ended = std::task::ready!(match &mut self.0 {
            Kind::Ended(ended) => {
                Poll::Ready(ended.take().unwrap_or_else(|| Err(Fault::invalid("the call is over"))))
            }
            Kind::Append(append) => Pin::new(append).poll(cx).map(|id| Ok(id?.into())),
            Kind::Polled(future) => future.as_mut().poll(cx),
            Kind::Spawned(task) => Pin::new(task).poll(cx).map(|ended| ended?),
        });
        self.0 = Kind::Ended(None);
        Poll::Ready(ended)
    }

    /// Blocks this thread until the call ends, or `timeout` passes.
    pub fn wait(&mut self, timeout: Duration) -> Poll<Ended> {
        thread_local! {
            static WAKER: Waker = Arc::new(Unpark(thread::current())).into();
        }
        let mut deadline = None;
        loop {
            if let Poll::Ready(ended) = WAKER.with(|waker| self.poll(waker)) {
                return Poll::Ready(ended);
            }
            let now = Instant::now();
            match deadline.get_or_insert(now + timeout).saturating_duration_since(now) {
                Duration::ZERO => return Poll::Pending,
                left => thread::park_timeout(left),
            }
        }
    }

    /// Lets an append continue in the background, and discards its outcome.
    pub fn detach(&mut self) {
        if let Kind::Append(append) = std::mem::replace(&mut self.0, Kind::Ended(None)) {
            append.detach();
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Kind::Spawned(task) = &self.0 {
            task.abort();
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

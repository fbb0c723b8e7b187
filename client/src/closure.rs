//! Closures as contexts: what an application decides in one comes back to whoever submitted it.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use waltz_core::id::{PartitionId, TransactionId};

use crate::client::Client;
use crate::context::{SubmitOptions, TransactionBuilder, TransactionContext};
use crate::error::{CallbackError, OutcomeError};
use crate::submission::Submission;

impl Client {
    /// Executes a closure as a context, and gives back what it has decided. It is executed again
    /// until its transaction is committed; the value is that of the execution that was committed.
    /// Closures are submitted when this is called, in the order of the calls.
    ///
    /// The closure gets a [`TransactionBuilder`] and ends with its
    /// [`commit`](TransactionBuilder::commit) or [`decline`](TransactionBuilder::decline).
    ///
    /// ```
    /// # use waltz_client::{CallbackError, Client, OutcomeError, PartitionId, PartitionLocalLock};
    /// # #[derive(Clone)]
    /// # struct Bank;
    /// # impl Bank {
    /// #     async fn balance(&self, account: u64) -> Result<u64, CallbackError> { Ok(account) }
    /// # }
    /// async fn withdraw(client: &Client, bank: &Bank, account: u64) -> Result<(), OutcomeError> {
    ///     let bank = bank.clone();
    ///     let withdrawal = client.submit_fn(PartitionId(0), move |mut builder| {
    ///         let bank = bank.clone();
    ///         async move {
    ///             let balance = bank.balance(account).await?;
    ///             if balance < 25 {
    ///                 return Ok(builder.decline(balance));
    ///             }
    ///             let lock = PartitionLocalLock::new("account", account);
    ///             builder.write_lock(lock).data_bytes("withdraw 25");
    ///             Ok(builder.commit(balance - 25))
    ///         }
    ///     });
    ///     let decided = withdrawal.await?;
    ///     match decided.id {
    ///         Some(id) => println!("withdrawn by {id}, {} are left", decided.value),
    ///         None => println!("there are only {}", decided.value),
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub fn submit_fn<T, F, Fut>(&self, partition: PartitionId, decide: F) -> Deciding<T>
    where
        F: FnMut(TransactionBuilder) -> Fut + Send + 'static,
        Fut: Future<Output = Result<Decision<T>, CallbackError>> + Send,
        T: Send + 'static,
    {
        self.submit_fn_with(partition, SubmitOptions::default(), decide)
    }

    /// As [`Self::submit_fn`], with a deadline or a bound on executions.
    pub fn submit_fn_with<T, F, Fut>(
        &self,
        partition: PartitionId,
        options: SubmitOptions,
        decide: F,
    ) -> Deciding<T>
    where
        F: FnMut(TransactionBuilder) -> Fut + Send + 'static,
        Fut: Future<Output = Result<Decision<T>, CallbackError>> + Send,
        T: Send + 'static,
    {
        let (context, value) = Closure::new(partition, decide);
        Deciding::new(self.submit_with(context, options), value)
    }
}

/// The decision of a closure: a value, and whether there is something to append. Made by
/// [`TransactionBuilder::commit`] and [`TransactionBuilder::decline`].
#[derive(Debug)]
#[must_use = "the closure returns it"]
pub struct Decision<T> {
    value: T,
    builder: TransactionBuilder,
    commits: bool,
}

impl TransactionBuilder {
    /// Ends a closure that was given to [`Client::submit_fn`](Client::submit_fn): what was
    /// built is appended, and the value comes back once it is committed.
    pub fn commit<T>(self, value: T) -> Decision<T> {
        Decision { value, builder: self, commits: true }
    }

    /// Ends a closure that was given to [`Client::submit_fn`](Client::submit_fn): nothing is
    /// appended, and the value comes back.
    pub fn decline<T>(self, value: T) -> Decision<T> {
        Decision { value, builder: self, commits: false }
    }
}

/// The result of a submitted closure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Decided<T> {
    /// The value of the execution that counts: the last one.
    pub value: T,
    /// The committed transaction; `None` where the closure declined to append anything. It is applied, too, unless
    /// applying failed: [`Client::is_applied`] tells.
    pub id: Option<TransactionId>,
}

/// The value of the last execution, once there is one.
#[derive(Debug)]
pub(crate) struct Slot<T>(Arc<Mutex<Option<T>>>);

impl<T> Slot<T> {
    fn lock(&self) -> MutexGuard<'_, Option<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The context that executes a closure.
pub(crate) struct Closure<F, T> {
    partition: PartitionId,
    decide: F,
    value: Slot<T>,
}

impl<F, T> Closure<F, T> {
    /// The context, and where it leaves its value.
    pub(crate) fn new(partition: PartitionId, decide: F) -> (Self, Slot<T>) {
        let value = Arc::new(Mutex::new(None));
        (Self { partition, decide, value: Slot(value.clone()) }, Slot(value))
    }
}

impl<F, Fut, T> TransactionContext for Closure<F, T>
where
    F: FnMut(TransactionBuilder) -> Fut + Send + 'static,
    Fut: Future<Output = Result<Decision<T>, CallbackError>> + Send,
    T: Send + 'static,
{
    fn partition(&self, _: u32) -> PartitionId {
        self.partition
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let given = TransactionBuilder::new(builder.partition(), builder.high_water_mark());
        let Decision { value, builder: built, commits } = (self.decide)(given).await?;
        *builder = built;
        *self.value.lock() = Some(value);
        Ok(commits)
    }
}

/// A submitted closure; ready when it ended. Dropping it before withdraws the closure, as dropping a
/// [`Submission`] does with its context.
#[derive(Debug)]
#[must_use = "dropping it withdraws the closure; await it, or detach it"]
pub struct Deciding<T> {
    submission: Submission,
    value: Slot<T>,
}

impl<T> Deciding<T> {
    pub(crate) fn new(submission: Submission, value: Slot<T>) -> Self {
        Self { submission, value }
    }

    /// Lets the closure run on. Nobody is told its value.
    pub fn detach(self) {
        self.submission.detach();
    }
}

impl<T> Future for Deciding<T> {
    type Output = Result<Decided<T>, OutcomeError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = ready!(Pin::new(&mut self.submission).poll(cx));
        Poll::Ready(outcome.into_result().map(|id| {
            let value = self.value.lock().take();
            Decided { value: value.expect("a closure that came to an end has left its value"), id }
        }))
    }
}

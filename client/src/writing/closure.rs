//! `Client::submit_fn`, which runs a closure as a transaction context and returns the closure's value to the caller.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use waltz_protocol::id::{PartitionId, TransactionId};

use crate::connection::client::Client;
use crate::values::context::{SubmitOptions, TransactionBuilder, TransactionContext};
use crate::values::error::{CallbackError, OutcomeError};
use crate::writing::submission::Submission;

/// # Deciding with a closure
impl Client {
    /// Submits a closure as a [`TransactionContext`]. The closure runs again after a conflict or a lost append, and the
    /// result has the value of its last execution. It is submitted immediately, in call order, not when the result is
    /// first polled.
    ///
    /// The closure receives a [`TransactionBuilder`], and returns the result of [`commit`](TransactionBuilder::commit)
    /// or [`decline`](TransactionBuilder::decline).
    ///
    /// ```
    /// # use waltz_client::errors::OutcomeError;
    /// # use waltz_client::{CallbackError, Client, PartitionId, PartitionLocalLock};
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

    /// Like [`Self::submit_fn`], with options such as a timeout or a retry limit.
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

/// The decision of a closure: a value, and whether there is something to append. Created by
/// [`TransactionBuilder::commit`] and [`TransactionBuilder::decline`].
#[derive(Debug)]
#[must_use = "the closure returns it"]
pub struct Decision<T> {
    value: T,
    builder: TransactionBuilder,
    commits: bool,
}

impl TransactionBuilder {
    /// Finishes a closure of [`Client::submit_fn`] by appending the transaction. The caller gets `value` once it is
    /// committed.
    pub fn commit<T>(self, value: T) -> Decision<T> {
        Decision { value, builder: self, commits: true }
    }

    /// Finishes a closure of [`Client::submit_fn`] without appending anything. The caller gets `value`.
    pub fn decline<T>(self, value: T) -> Decision<T> {
        Decision { value, builder: self, commits: false }
    }
}

/// The result of a submitted closure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Decided<T> {
    /// The value that the closure's last execution returned.
    pub value: T,
    /// The id of the committed transaction, or `None` if the closure declined. The transaction is also applied unless
    /// applying failed; see [`Client::is_applied`].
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
        let given = builder.for_closure();
        let Decision { value, builder: built, commits } = (self.decide)(given).await?;
        *builder = built;
        *self.value.lock() = Some(value);
        Ok(commits)
    }
}

/// A future for the result of a submitted closure. Dropping it cancels the closure, as with a [`Submission`].
#[derive(Debug)]
#[must_use = "dropping it cancels the closure; await it, or detach it"]
pub struct Deciding<T> {
    submission: Submission,
    value: Slot<T>,
}

impl<T> Deciding<T> {
    pub(crate) fn new(submission: Submission, value: Slot<T>) -> Self {
        Self { submission, value }
    }

    /// Lets the closure continue in the background. Its value is discarded.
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

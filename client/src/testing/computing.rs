//! Executes contexts in unit tests, where there is no cluster.

pub use waltz_core::client::Draft;
use waltz_core::id::Mark;

use crate::values::context::{TransactionBuilder, TransactionContext, compute};
use crate::values::error::CallbackError;

/// Executes a context once, with `mark` as the high-water mark. Returns the record that it would append, or `None` if
/// it declines. Only [`TransactionContext::execute`] is called.
///
/// ```
/// use waltz_client::testing::execute;
/// use waltz_client::errors::CallbackError;
/// use waltz_client::{LockKind, Mark, PartitionId, PartitionLocalLock, TransactionBuilder, TransactionContext};
///
/// struct Withdraw {
///     balance: u64,
///     amount: u64,
/// }
///
/// impl TransactionContext for Withdraw {
///     fn partition(&self, _: u32) -> PartitionId {
///         PartitionId(0)
///     }
///
///     async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
///         let account = PartitionLocalLock::new("account", 7);
///         builder.write_lock(account).data_bytes(format!("withdraw {}", self.amount));
///         Ok(self.amount <= self.balance)
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), CallbackError> {
/// let draft = execute(&mut Withdraw { balance: 30, amount: 25 }, Mark::NONE).await?;
/// let draft = draft.expect("there is enough");
/// assert_eq!(draft.data, "withdraw 25");
/// assert_eq!(draft.locks, [(LockKind::Write, PartitionLocalLock::new("account", 7).into())]);
///
/// assert_eq!(execute(&mut Withdraw { balance: 20, amount: 25 }, Mark::NONE).await?, None);
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// When the context fails.
pub async fn execute<C: TransactionContext>(
    context: &mut C,
    mark: Mark,
) -> Result<Option<Draft>, CallbackError> {
    let partition = context.partition(1);
    Ok(compute(context, TransactionBuilder::new(partition, mark)).await.0?.map(|built| built.draft))
}

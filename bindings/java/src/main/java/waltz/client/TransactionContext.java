package waltz.client;

/**
 * One thing to be done to the application's state. The client executes it until its transaction is committed, so
 * {@link #execute} must do nothing but read and decide. It ends once: by {@link #onCompletion} or
 * {@link #onException}.
 */
public abstract class TransactionContext {
    /** When it was made, in milliseconds since 1970. */
    public final long creationTime;

    /** A context that is made now. */
    public TransactionContext() {
        this(System.currentTimeMillis());
    }

    /** A context that was made at another time. */
    public TransactionContext(long creationTime) {
        this.creationTime = creationTime;
    }

    /** Where the transaction belongs, of so many partitions. */
    public abstract int partitionId(int numPartitions);

    /** Computes the transaction. False says that there is nothing to append. */
    public abstract boolean execute(TransactionBuilder builder);

    /** The transaction is in the log and not applied yet (true), or there was nothing to append (false). */
    public void onCompletion(boolean result) {
    }

    /** The transaction was applied. */
    public void onApplication() {
    }

    /** A lock stood against the transaction. The context is executed again once that change is applied. */
    public void onLockFailure() {
    }

    /** The context has failed. Its transaction is not in the log, unless this is an {@link InDoubtException}. */
    public void onException(Throwable ex) {
    }
}

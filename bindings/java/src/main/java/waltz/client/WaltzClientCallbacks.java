package waltz.client;

import java.util.List;

/**
 * Applies committed transactions to the application's state. The client calls these methods on its own threads:
 * sequentially and in order within a partition, and concurrently for different partitions. They get every transaction,
 * including {@linkplain Transaction#isBookkeeping the bookkeeping of workers}.
 */
public interface WaltzClientCallbacks {
    /** Returns the id of the partition's last applied transaction, or -1. The feed resumes after that id. */
    long getClientHighWaterMark(int partitionId);

    /** Applies a committed transaction. If this method throws, the transaction is delivered again. */
    void applyTransaction(Transaction transaction);

    /** Called when a transaction could not be applied. The default implementation logs the error. */
    default void uncaughtException(int partitionId, long transactionId, Throwable exception) {
        Threads.LOG.log(System.Logger.Level.ERROR, "transaction " + transactionId + " of partition " + partitionId
            + " failed to apply, and will be retried", exception);
    }

    /**
     * Applies a non-empty prefix of the list, and returns its length. An exception means that nothing was applied. The
     * list is unmodifiable. An override should call {@link Transaction#activateTrace} for each transaction, to continue
     * its trace.
     */
    default int applySome(List<Transaction> ready) {
        try (Tracing.Scope scope = ready.get(0).activateTrace()) {
            applyTransaction(ready.get(0));
        }
        return 1;
    }

    /** Returns the partition's mark and the log id stored by {@link #follow}, or null to start at the log's end. */
    default Position getPosition(int partitionId) {
        return new Position(getClientHighWaterMark(partitionId), null);
    }

    /**
     * Stores the log id with the partition's mark, for {@link #getPosition} to return. A non-null {@code former} means
     * that the log has a new id after an unsafe recovery. In that case, replace the stored id only if the stored mark
     * is at most {@code former.mark()}.
     */
    default void follow(int partitionId, String log, Position former) {
    }

    /** Called when a partition's feed stops permanently, for example after a trim or a log id mismatch. */
    default void onFeedEnd(int partitionId, RuntimeException exception) {
    }
}

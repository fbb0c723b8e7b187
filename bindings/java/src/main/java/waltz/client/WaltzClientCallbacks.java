package waltz.client;

import java.util.List;

/**
 * The application's state, which the log drives. The client calls these on its own threads: one at a time and in
 * order for each partition, several partitions at once.
 */
public interface WaltzClientCallbacks {
    /** The id of the last transaction that was applied of a partition, or -1. Its feed starts there. */
    long getClientHighWaterMark(int partitionId);

    /** Applies a committed transaction. After an exception it comes again. */
    void applyTransaction(Transaction transaction);

    /** Hears that a transaction could not be applied. By default that is logged. */
    default void uncaughtException(int partitionId, long transactionId, Throwable exception) {
        Threads.LOG.log(System.Logger.Level.ERROR, "transaction " + transactionId + " of partition " + partitionId
            + " failed to apply, and will come again", exception);
    }

    /**
     * Applies the first of these transactions or more, and says how many. An exception says: none. The list is
     * unmodifiable. An override calls {@link Transaction#activateTrace} for each transaction, to continue its trace.
     */
    default int applySome(List<Transaction> ready) {
        try (Tracing.Scope scope = ready.get(0).activateTrace()) {
            applyTransaction(ready.get(0));
        }
        return 1;
    }

    /** The mark of a partition with the log that {@link #follow} has stored. Null begins at the log's end. */
    default Position getPosition(int partitionId) {
        return new Position(getClientHighWaterMark(partitionId), null);
    }

    /**
     * Stores the id of the log beside the mark. Unless {@code former} is null, that log was recovered by force:
     * replace it only if the mark is not beyond that of {@code former}.
     */
    default void follow(int partitionId, String log, Position former) {
    }

    /** Hears that a partition can't be fed any more: it was trimmed too far, or is another log. */
    default void onFeedEnd(int partitionId, RuntimeException exception) {
    }
}

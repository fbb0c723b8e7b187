package waltz.client;

import java.util.List;

/**
 * Collects the transaction that one execution of a context or decision computes. Locks, conditions and marks
 * accumulate: no call removes an earlier one. After the execution has returned, the setters throw
 * {@link IllegalStateException}.
 */
public interface TransactionBuilder {
    /** Replaces the data, header, event and labels by those of a draft, and adds its locks, conditions and mark. */
    void set(Draft draft);

    /** Sets the header, an application-defined 32-bit value. */
    void setHeader(int header);

    /** Sets the data to a serialized value. */
    <T> void setTransactionData(T transactionData, Serializer<T> serializer);

    /** Adds write locks, which the transaction both depends on and changes. */
    void setWriteLocks(List<PartitionLocalLock> partitionLocalLocks);

    /** Adds read locks, which the transaction depends on but does not change. */
    void setReadLocks(List<PartitionLocalLock> partitionLocalLocks);

    /** Adds append locks, which the transaction changes but does not depend on. */
    void setAppendLocks(List<PartitionLocalLock> partitionLocalLocks);

    /** Returns the partition to which the transaction will be appended. */
    int getPartitionId();

    /**
     * Returns the mark that the client had applied before this execution. Locks are checked against this mark. Unlike
     * {@link WaltzClient#getHighWaterMark}, it is not the end of the log.
     */
    long getHighWaterMark();

    /** Reports the mark of a state that the decision has read. Locks are checked against the oldest mark. */
    void computedAt(long mark);

    /**
     * Names the request, so that it is committed at most once. If the name is already in the log, this execution is
     * discarded even if it declines or throws, so call this first. The submission then fails with a
     * {@link RepeatedException}. In a job, this is the same as {@link Job#once(String)}.
     */
    default void once(String request) {
        throw new UnsupportedOperationException("this builder does not belong to a client, and cannot name a request");
    }
}

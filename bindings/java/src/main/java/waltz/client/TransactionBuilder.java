package waltz.client;

import java.util.List;

/**
 * Takes what one execution of a context or decision computes. Locks, conditions and marks accumulate: no call removes
 * one that was set before. After the execution has returned, the setters throw {@link IllegalStateException}.
 */
public interface TransactionBuilder {
    /** Replaces the data, header, event and labels by those of a draft, and adds its locks, conditions and mark. */
    void set(Draft draft);

    /** Sets 32 bits that are the application's own. */
    void setHeader(int header);

    /** Sets the data to a serialized value. */
    <T> void setTransactionData(T transactionData, Serializer<T> serializer);

    /** Adds locks that it depends on, and changes. */
    void setWriteLocks(List<PartitionLocalLock> partitionLocalLocks);

    /** Adds locks that it depends on, and leaves as they are. */
    void setReadLocks(List<PartitionLocalLock> partitionLocalLocks);

    /** Adds locks that it changes without depending on them. */
    void setAppendLocks(List<PartitionLocalLock> partitionLocalLocks);

    /** The partition that the transaction is for. */
    int getPartitionId();

    /** What the client had applied before this execution. The locks are checked against it. */
    long getHighWaterMark();

    /** Names the mark of a state that was read. The oldest of all marks counts. */
    void computedAt(long mark);
}

package waltz.client;

import java.util.List;

/** Takes what one execution of a context or decision computes. */
public interface TransactionBuilder {
    /** Sets the whole transaction. */
    void set(Draft draft);

    /** Sets 32 bits that are the application's own. */
    void setHeader(int header);

    /** Sets the data to a serialized value. */
    <T> void setTransactionData(T transactionData, Serializer<T> serializer);

    /** Sets the locks that it depends on, and changes. */
    void setWriteLocks(List<PartitionLocalLock> partitionLocalLocks);

    /** Sets the locks that it depends on, and leaves as they are. */
    void setReadLocks(List<PartitionLocalLock> partitionLocalLocks);

    /** Sets the locks that it changes without depending on them. */
    void setAppendLocks(List<PartitionLocalLock> partitionLocalLocks);

    /** The partition that the transaction is for. */
    int getPartitionId();

    /** What the client had applied before this execution. The locks are checked against it. */
    long getHighWaterMark();

    /** Names the mark of a state that was read. The oldest of all marks counts. */
    void computedAt(long mark);
}

package waltz.client;

import java.util.List;
import java.util.Objects;

/** One execution of a context or decision. */
final class Execution implements TransactionBuilder {
    private final int partition;
    private final long mark;
    private long readAt;
    private Draft draft;

    Execution(int partition, long mark) {
        this.partition = partition;
        this.mark = mark;
        this.readAt = mark;
    }

    /** Whether anything of a transaction was set. */
    boolean hasDraft() {
        return draft != null;
    }

    Request answer() {
        return draft().toAnswer(readAt);
    }

    @Override
    public void set(Draft whole) {
        draft = Objects.requireNonNull(whole);
    }

    @Override
    public void setHeader(int header) {
        draft().header(header);
    }

    @Override
    public <T> void setTransactionData(T transactionData, Serializer<T> serializer) {
        draft().data(serializer.serialize(transactionData));
    }

    @Override
    public void setWriteLocks(List<PartitionLocalLock> partitionLocalLocks) {
        draft().writeLocks(partitionLocalLocks);
    }

    @Override
    public void setReadLocks(List<PartitionLocalLock> partitionLocalLocks) {
        draft().readLocks(partitionLocalLocks);
    }

    @Override
    public void setAppendLocks(List<PartitionLocalLock> partitionLocalLocks) {
        draft().appendLocks(partitionLocalLocks);
    }

    @Override
    public int getPartitionId() {
        return partition;
    }

    @Override
    public long getHighWaterMark() {
        return mark;
    }

    @Override
    public void computedAt(long stateMark) {
        readAt = Math.min(readAt, stateMark);
    }

    private Draft draft() {
        draft = draft == null ? new Draft(new byte[0]) : draft;
        return draft;
    }
}

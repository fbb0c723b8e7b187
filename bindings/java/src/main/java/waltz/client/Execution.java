package waltz.client;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.BiConsumer;

/**
 * One execution of a context or decision. Locks, conditions and marks only accumulate: nothing that the application
 * sets later removes one. Drafts and lists are read when the execution ends, so later additions to them count.
 */
final class Execution implements TransactionBuilder {
    final Snapshots snapshots;

    private final int partition;
    private final long mark;
    /** The native object that takes the answer, or null without a client. */
    private final Handle asker;
    /** Every draft that was set. The last one supplies the content. */
    private final List<Draft> drafts = new ArrayList<>(1);
    private final List<Locks> lockLists = new ArrayList<>(1);
    /** The locks that the lists held when they were set, and the oldest mark. */
    private final Draft guards;
    /** The header and data that were set after the last draft, or null. */
    private Integer header;
    private byte[] data;
    private boolean hasDraft;
    private boolean hasEnded;
    private volatile boolean isNamed;

    private record Locks(List<PartitionLocalLock> list, BiConsumer<Draft, List<PartitionLocalLock>> add) {
    }

    Execution(int partition, long mark) {
        this(partition, mark, null, Cancellation.NEVER);
    }

    Execution(int partition, long mark, Handle asker, Cancellation cancellation) {
        this(partition, mark, asker, new Snapshots(cancellation, null, null, asker));
    }

    Execution(int partition, long mark, Handle asker, Snapshots snapshots) {
        this.snapshots = snapshots;
        this.asker = asker;
        this.partition = partition;
        this.mark = mark;
        guards = new Draft(new byte[0]);
        // In a trial, a mark says that the decision has read something other than the trial's connection.
        if (snapshots.lease == null) {
            guards.at(mark);
        }
    }

    /** Refuses all further changes, and returns whether any part of a transaction was set. */
    synchronized boolean end() {
        hasEnded = true;
        return hasDraft;
    }

    Request answer(Map<String, String> trace) {
        return draft().toAnswer(trace);
    }

    /** The transaction of an execution that has ended. The application's drafts are left unchanged. */
    synchronized Draft draft() {
        lockLists.forEach(locks -> locks.add.accept(guards, locks.list));
        drafts.forEach(guards::addGuardsOf);
        if (!drafts.isEmpty()) {
            guards.copyContentOf(drafts.get(drafts.size() - 1));
        }
        if (header != null) {
            guards.header(header);
        }
        if (data != null) {
            guards.data(data);
        }
        return guards;
    }

    @Override
    public synchronized void set(Draft draft) {
        Objects.requireNonNull(draft, "the draft");
        change();
        drafts.add(draft);
        header = null;
        data = null;
    }

    @Override
    public synchronized void setHeader(int bits) {
        change();
        header = bits;
    }

    @Override
    public <T> void setTransactionData(T transactionData, Serializer<T> serializer) {
        byte[] bytes = Objects.requireNonNull(serializer.serialize(transactionData), "the data of a transaction");
        synchronized (this) {
            change();
            data = bytes;
        }
    }

    @Override
    public void setWriteLocks(List<PartitionLocalLock> partitionLocalLocks) {
        addLocks(partitionLocalLocks, Draft::addWriteLocks);
    }

    @Override
    public void setReadLocks(List<PartitionLocalLock> partitionLocalLocks) {
        addLocks(partitionLocalLocks, Draft::addReadLocks);
    }

    @Override
    public void setAppendLocks(List<PartitionLocalLock> partitionLocalLocks) {
        addLocks(partitionLocalLocks, Draft::addAppendLocks);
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
    public synchronized void computedAt(long stateMark) {
        requireRunning();
        guards.atMost(Math.min(stateMark, mark));
    }

    @Override
    public synchronized void once(String request) {
        requireRunning();
        if (asker == null) {
            TransactionBuilder.super.once(request);
        } else {
            asker.ask("once", request);
            isNamed = true;
        }
    }

    /** Whether {@link TestChecks} repeat a decision that has already ended. */
    boolean isForChecks() {
        return snapshots.lease != null && snapshots.lease.isForChecks;
    }

    boolean isNamed() {
        return isNamed;
    }

    private synchronized void addLocks(List<PartitionLocalLock> list, BiConsumer<Draft, List<PartitionLocalLock>> add) {
        change();
        if (list != null) {
            add.accept(guards, list);
            lockLists.add(new Locks(list, add));
        }
    }

    private void change() {
        requireRunning();
        hasDraft = true;
    }

    private void requireRunning() {
        if (hasEnded) {
            throw new IllegalStateException("this builder's execution has returned, so the call would have no effect;"
                + " use only the builder that the running execution was given, before that execution returns");
        }
    }
}

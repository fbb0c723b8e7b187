package waltz.client;

import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Recognizes waits that can never end, because the waiting thread has to do the awaited work itself. The checks throw
 * {@link IllegalStateException}. Waits that can end are left alone, also on the client's threads.
 */
final class Deadlocks {
    private static final String USE_ASYNC = "; chain the work with thenCompose or thenApplyAsync instead";

    /** Empty for a client without callbacks, whose calls never depend on a lane. */
    private final List<Lane> lanes;
    private final Threads.Pool decisions;
    private final Threads.Pool results;
    /** The submissions that threads of these two pools are waiting for. */
    private final Map<Thread, Wait> waits = new ConcurrentHashMap<>();

    private record Wait(Threads.Pool pool, ClientFuture<?> future) {
    }

    Deadlocks(List<Lane> lanes, Threads.Pool decisions, Threads.Pool results) {
        this.lanes = lanes;
        this.decisions = decisions;
        this.results = results;
    }

    /** Refuses a call that depends on {@code apply} in a tried decision, whose trial holds up {@code apply}. */
    void checkOutsideTrial() {
        Lease lease = Snapshots.currentLease();
        if (lease != null && lease.isForChecks) {
            throw new IllegalStateException(
                "a decision that the lock check runs again cannot submit, append, flush or wait for a transaction");
        }
        if (!lanes.isEmpty() && lease != null) {
            throw new IllegalStateException("a tried decision cannot submit, append, flush or wait for a transaction, "
                + "because its trial keeps the mark locked until the decision returns. Add the transaction with "
                + "Draft.followedBy, or make the call after submit has returned");
        }
    }

    /** Checks a wait for a decision. Its transaction has to be applied, and a refusal needs all earlier ones. */
    void checkExecution(int partition) {
        if (applies(partition)) {
            throw inCallback(partition, ". Nothing was appended");
        }
    }

    /** Checks a wait for all partitions to be applied. */
    void checkFlush() {
        checkOutsideTrial();
        if (lanes.stream().anyMatch(lane -> lane.isCurrent() && lane.holdsUpPartition())) {
            throw new IllegalStateException(
                "flushTransactions() in a callback would wait for that callback to return; call it on another thread");
        }
    }

    /** Whether the current thread is the one that applies a partition. */
    boolean applies(int partition) {
        return !lanes.isEmpty() && laneOf(partition).isCurrent();
    }

    /** Checks a wait for a transaction that is not applied yet. */
    void checkApplied(int partition) {
        checkOutsideTrial();
        if (applies(partition) && laneOf(partition).holdsUpPartition()) {
            throw inCallback(partition, "");
        }
    }

    /** Checks an append or submission before anything is sent. */
    void checkAppend(int partition) {
        checkOutsideTrial();
        if (applies(partition) && laneOf(partition).refusesAppends()) {
            throw inCallback(partition, ". An earlier attempt of this callback did that, so nothing was appended now");
        }
    }

    static IllegalStateException inCallback(int partition, String consequence) {
        return new IllegalStateException("a callback cannot wait for a transaction of partition " + partition
            + ", because the callback's own thread has to apply it; wait on another thread" + consequence);
    }

    /** Notes that the current thread waits for a future until {@link #endWait}. */
    void beginWait(ClientFuture<?> future) {
        checkOutsideTrial();
        Object duty = Threads.currentDuty();
        if (future.isCompletedBy(duty)) {
            throw new IllegalStateException(
                "this thread completes the futures of appends, so it cannot wait for one" + USE_ASYNC);
        }
        if (future.submission() != null && (duty == decisions || duty == results)) {
            waits.put(Thread.currentThread(), new Wait((Threads.Pool) duty, future));
        }
    }

    /** Checks a wait that has lasted for a while. A shorter one may be for a result that is about to be delivered. */
    void checkWait(ClientFuture<?> future) {
        int partition = future.partition();
        if (applies(partition) && laneOf(partition).holdsUpPartition()) {
            laneOf(partition).noteDeadlock();
            throw inCallback(partition, ". The transaction may be committed all the same");
        }
        Wait own = waits.get(Thread.currentThread());
        if (own != null && isExhausted(own.pool)) {
            throw new IllegalStateException("all " + own.pool.size() + " threads that "
                + (own.pool == decisions ? "execute" : "complete the futures of")
                + " decisions are waiting for other decisions, which remain submitted" + USE_ASYNC);
        }
    }

    void endWait() {
        waits.remove(Thread.currentThread());
    }

    /** Whether every thread of a pool waits for a submission that needs a thread of that pool. */
    private boolean isExhausted(Threads.Pool pool) {
        return pool.size() == waits.values().stream()
            .filter(wait -> wait.pool == pool && !wait.future.isDone())
            .filter(wait -> pool == results || wait.future.submission().needsExecution())
            .count();
    }

    private Lane laneOf(int partition) {
        return Lane.of(lanes, partition);
    }
}

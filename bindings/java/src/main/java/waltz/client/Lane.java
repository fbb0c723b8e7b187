package waltz.client;

import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;

/** One thread that runs the callbacks of some partitions, in order. */
final class Lane {
    private final Threads.Pool thread;
    private final Runnable beforeDecrypt;
    /** How many queued or running tasks the native client is waiting for. */
    private final AtomicInteger unanswered = new AtomicInteger();

    // Only the lane's thread uses these.
    /** The partitions whose last attempt to apply failed after it had waited for its own append. */
    private final Set<Integer> deadlocked = new HashSet<>();
    private boolean hasDeadlocked;
    private boolean refusesAppends;

    Lane(Threads.Pool thread, Runnable beforeDecrypt) {
        this.thread = thread;
        this.beforeDecrypt = beforeDecrypt;
    }

    /** The lane that serves a partition. */
    static Lane of(List<Lane> lanes, int partition) {
        return lanes.get(Math.floorMod(partition, lanes.size()));
    }

    boolean isCurrent() {
        return Threads.currentDuty() == thread;
    }

    /** Queues a notification, which the native client does not wait for. */
    void tell(Runnable task) {
        thread.execute(() -> Threads.tell(task));
    }

    /** Queues a task without whose answer its partition cannot go on. */
    void ask(Runnable task) {
        unanswered.incrementAndGet();
        thread.execute(() -> {
            ScopedValue.where(Vault.BEFORE_DECRYPT, beforeDecrypt).run(() -> Threads.tell(task));
            unanswered.decrementAndGet();
        });
    }

    /** Whether one of the lane's partitions is stalled until the current callback returns. */
    boolean holdsUpPartition() {
        return unanswered.get() > 0;
    }

    void beginApplying(int partition) {
        hasDeadlocked = deadlocked.remove(partition);
        refusesAppends = hasDeadlocked;
    }

    /** Notes that the current callback has waited for an append that only this lane could apply. */
    void noteDeadlock() {
        hasDeadlocked = true;
    }

    void endApplying(int partition, boolean succeeded) {
        if (hasDeadlocked && !succeeded) {
            deadlocked.add(partition);
        }
        refusesAppends = false;
    }

    /** True while a deadlocked callback is retried. Each retry would otherwise append its transaction again. */
    boolean refusesAppends() {
        return refusesAppends;
    }
}

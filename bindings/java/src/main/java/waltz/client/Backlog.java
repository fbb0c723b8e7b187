package waltz.client;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.IntFunction;

/**
 * Passes the work that one thread has collected to a pool, without waking a thread for each item.
 *
 * <p>A thread of the pool runs items until none is left. Before each, it makes sure that one further thread is on its
 * way if more are waiting. So quick items share a few threads, and one that blocks delays no other while the pool has a
 * free thread.
 */
final class Backlog {
    private final Threads.Pool pool;
    /** The {@linkplain Threads#currentDuty duty} of the thread that collects. */
    private final Object collector;
    private final IntFunction<Handle> holdFor;
    private final Queue<Runnable> queue = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean isThreadCalled = new AtomicBoolean();
    /** The {@linkplain Completions#holdFor hold} of the items in the queue, or null. */
    private final AtomicReference<Handle> hold = new AtomicReference<>();
    /** How many items were collected since the last {@link #start}. Only the collector uses it. */
    private int collected;

    Backlog(Threads.Pool pool, Object collector, IntFunction<Handle> holdFor) {
        this.pool = pool;
        this.collector = collector;
        this.holdFor = holdFor;
    }

    /** The collector's work may wait for its next {@link #start}. That of other threads goes to the pool at once. */
    void add(Runnable work) {
        if (Threads.currentDuty() == collector) {
            queue.add(work);
            collected++;
        } else {
            pool.execute(work);
        }
    }

    /** Takes work out again. Returns false if it has been started. */
    boolean remove(Runnable work) {
        return queue.remove(work) || pool.remove(work);
    }

    /** Starts the work that was collected. */
    void start() {
        if (collected > 1) {
            // A thread that the pool's own threads start would not inherit the collector's thread locals.
            pool.startThreads();
        }
        if (holdFor.apply(collected) instanceof Handle next) {
            replaceHold(next);
        }
        collected = 0;
        if (queue.isEmpty()) {
            replaceHold(null);
        }
        callThread();
    }

    /** Moves the rest to the pool, which can call no further thread once it is shut down. */
    void close() {
        for (Runnable work = queue.poll(); work != null; work = queue.poll()) {
            pool.execute(work);
        }
        replaceHold(null);
    }

    private void callThread() {
        if (!isThreadCalled.get() && !queue.isEmpty() && isThreadCalled.compareAndSet(false, true)) {
            pool.execute(this::drain);
        }
    }

    private void drain() {
        isThreadCalled.set(false);
        for (Runnable work = queue.poll(); work != null; work = queue.poll()) {
            callThread();
            // As in the pool, an interrupt that one item has left does not reach the next.
            Thread.interrupted();
            work.run();
        }
        replaceHold(null);
    }

    private void replaceHold(Handle next) {
        if (hold.getAndSet(next) instanceof Handle previous) {
            previous.release();
        }
    }
}

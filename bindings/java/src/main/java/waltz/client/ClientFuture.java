package waltz.client;

import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * The future of an append or a decision. On a thread of the client and in a tried decision, {@code join} and
 * {@code get} throw instead of waiting for ever; so do those of the stages that depend on it.
 *
 * @param <T> the result
 */
abstract class ClientFuture<T> extends CompletableFuture<T> {
    private static final long CHECK_EVERY_NANOS = TimeUnit.SECONDS.toNanos(1);

    /** The future of the call itself: this one, or the first of the stages that it depends on. */
    ClientFuture<?> origin() {
        return this;
    }

    abstract Deadlocks deadlocks();

    abstract int partition();

    /** Null for an append. */
    Submission submission() {
        return null;
    }

    /** Whether only the one thread with this {@linkplain Threads#currentDuty duty} completes it. */
    boolean isCompletedBy(Object duty) {
        return false;
    }

    /**
     * Completes it with the error, or with the result if the error is null, and never throws. If a stage of the
     * application throws an exception whose {@code toString} fails, {@link CompletableFuture} passes that failure on to
     * the completing thread, and skips the remaining stages. Completing it again runs them.
     */
    void deliver(T result, Throwable error) {
        do {
            try {
                if (error == null) {
                    complete(result);
                } else {
                    completeExceptionally(error);
                }
                return;
            } catch (Throwable failure) {
                Threads.LOG.log(System.Logger.Level.ERROR, "a stage that is chained to a future has thrown an "
                    + "exception whose toString() fails, so it will never complete; correct that method", failure);
            }
        } while (getNumberOfDependents() > 0);
    }

    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        return new Stage<>(origin());
    }

    @Override
    public T join() {
        boolean isInterrupted = false;
        try {
            while (needsWatching()) {
                try {
                    watch(Long.MAX_VALUE);
                } catch (InterruptedException interrupt) {
                    isInterrupted = true;
                }
            }
        } finally {
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
        return super.join();
    }

    @Override
    public T get() throws InterruptedException, ExecutionException {
        watch(Long.MAX_VALUE);
        return super.get();
    }

    @Override
    public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        return super.get(watch(unit.toNanos(timeout)), TimeUnit.NANOSECONDS);
    }

    private boolean needsWatching() {
        return !isDone() && (Threads.isOwn() || Snapshots.currentLease() != null) && !origin().isDone();
    }

    /** Waits for as long as a deadlock is possible, and returns what is left of the timeout. */
    private long watch(long timeoutNanos) throws InterruptedException {
        if (timeoutNanos <= 0 || !needsWatching()) {
            return timeoutNanos;
        }
        long began = System.nanoTime();
        long left = timeoutNanos;
        deadlocks().beginWait(origin());
        try {
            while (left > 0 && needsWatching()) {
                boolean hasEnded = endsWithin(Math.min(left, CHECK_EVERY_NANOS));
                left = timeoutNanos - (System.nanoTime() - began);
                if (!hasEnded && left > 0 && needsWatching()) {
                    deadlocks().checkWait(origin());
                }
            }
        } finally {
            deadlocks().endWait();
        }
        return left;
    }

    private boolean endsWithin(long nanos) throws InterruptedException {
        try {
            super.get(nanos, TimeUnit.NANOSECONDS);
            return true;
        } catch (ExecutionException | CancellationException failed) {
            return true;
        } catch (TimeoutException pending) {
            return false;
        }
    }

    private static final class Stage<T> extends ClientFuture<T> {
        private final ClientFuture<?> origin;

        Stage(ClientFuture<?> origin) {
            this.origin = origin;
        }

        @Override
        ClientFuture<?> origin() {
            return origin;
        }

        @Override
        Deadlocks deadlocks() {
            return origin.deadlocks();
        }

        @Override
        int partition() {
            return origin.partition();
        }
    }
}

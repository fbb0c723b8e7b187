package waltz.client;

import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;

/** Completes the futures of a client on one thread, which is woken once for all calls that end together. */
final class Completions implements Runnable {
    /** Of each call that has ended: its number, its result and its fault. */
    private static final int PARTS = 3;
    /** While at least so many calls are completed, and at most so many, the client holds back what they append. */
    private static final int MANY = 8;
    private static final int TOGETHER = 384;

    private final Handle client;
    private final Deadlocks deadlocks;
    private final Handle calls = new Handle(Native.completions());
    private final AtomicLong numbers = new AtomicLong();
    private final Map<Long, Call<?>> waiting = new ConcurrentHashMap<>();

    Completions(Handle client, Deadlocks deadlocks) {
        this.client = client;
        this.deadlocks = deadlocks;
    }

    /** Cancelling the future withdraws the call. */
    <T> CompletableFuture<T> start(Handle target, Request request, int partition) {
        byte[] bytes = request.bytes();
        Call<T> call = new Call<>(numbers.incrementAndGet(), partition);
        waiting.put(call.number, call);
        byte[] ended = Native.start(calls.number(), call.number, target.number(), bytes);
        if (ended != null) {
            waiting.remove(call.number);
            try {
                call.succeed(new Reply(ended).result());
            } catch (WaltzClientRuntimeException | IllegalArgumentException error) {
                call.completeExceptionally(error);
            }
        }
        return call;
    }

    /** A live view of the calls whose results have not been delivered. */
    Collection<? extends CompletableFuture<?>> pending() {
        return waiting.values();
    }

    /** Has the thread end after the last call. */
    void close() {
        calls.ask("close");
    }

    void release() {
        calls.release();
    }

    @Override
    public void run() {
        while (next() instanceof List<?> told) {
            for (int first = 0; first < told.size(); first += PARTS * TOGETHER) {
                List<?> some = told.subList(first, Math.min(told.size(), first + PARTS * TOGETHER));
                Handle hold = holdFor(some.size() / PARTS);
                complete(some);
                if (hold != null) {
                    hold.release();
                }
            }
        }
    }

    /** Waits for calls to end, and returns them for {@link #complete}. Returns null after the last one. */
    List<?> next() {
        return (List<?>) nextOf(calls, Request.of("next"));
    }

    /**
     * If so many calls have ended together, the client sends nothing until the result is released, and for 2 ms at
     * most. Returns null for a few calls.
     */
    Handle holdFor(int count) {
        return count < MANY ? null : (Handle) client.ask("hold");
    }

    void complete(List<?> told) {
        for (int index = 0; index < told.size(); index += PARTS) {
            Call<?> call = waiting.remove((Long) told.get(index));
            if (call != null && told.get(index + 2) == null) {
                call.succeed(told.get(index + 1));
            } else if (call != null) {
                call.deliver(null, Reply.exceptionOf(told.get(index + 2)));
            }
        }
    }

    /** Waits on a thread of the client, which no interrupt of the application may end. */
    static Object nextOf(Handle source, Request next) {
        Thread.interrupted();
        return source.askUninterruptibly(next);
    }

    private final class Call<T> extends ClientFuture<T> {
        private final Long number;
        private final int partition;

        Call(Long number, int partition) {
            this.number = number;
            this.partition = partition;
        }

        @Override
        Deadlocks deadlocks() {
            return deadlocks;
        }

        @Override
        int partition() {
            return partition;
        }

        @Override
        boolean isCompletedBy(Object duty) {
            return duty == Completions.this;
        }

        @SuppressWarnings("unchecked")
        void succeed(Object result) {
            deliver((T) result, null);
        }

        @Override
        public boolean cancel(boolean mayInterruptIfRunning) {
            if (waiting.remove(number) != null) {
                Native.ask(calls.number(), Request.of("cancel", number).bytes(), 0);
            }
            return super.cancel(mayInterruptIfRunning);
        }
    }
}

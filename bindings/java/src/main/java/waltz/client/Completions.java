package waltz.client;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;

/** Completes the futures of a client on one thread, which is woken once for all calls that end together. */
final class Completions implements Runnable {
    private final Handle calls = new Handle(Native.completions());
    private final AtomicLong numbers = new AtomicLong();
    private final Map<Long, Call<?>> waiting = new ConcurrentHashMap<>();

    /** Cancelling the future withdraws the call. */
    <T> CompletableFuture<T> start(Handle target, Request request) {
        byte[] bytes = request.bytes();
        Call<T> call = new Call<>(numbers.incrementAndGet());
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

    /** Has the thread end after the last call. */
    void close() {
        calls.ask("close");
    }

    void release() {
        calls.release();
    }

    @Override
    public void run() {
        Request next = Request.of("next");
        while (nextOf(calls, next) instanceof List<?> told) {
            for (int index = 0; index < told.size(); index += 3) {
                Call<?> call = waiting.remove((Long) told.get(index));
                if (call == null) {
                    continue;
                }
                if (told.get(index + 2) == null) {
                    call.succeed(told.get(index + 1));
                } else {
                    call.completeExceptionally(Reply.exceptionOf(told.get(index + 2)));
                }
            }
        }
    }

    /** Waits on a thread of the client, which no interrupt of the application may end. */
    static Object nextOf(Handle source, Request next) {
        while (true) {
            try {
                return source.ask(next);
            } catch (WaltzClientRuntimeException error) {
                if (!Thread.interrupted()) {
                    throw error;
                }
            }
        }
    }

    private final class Call<T> extends CompletableFuture<T> {
        private final Long number;

        Call(Long number) {
            this.number = number;
        }

        @SuppressWarnings("unchecked")
        void succeed(Object result) {
            complete((T) result);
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

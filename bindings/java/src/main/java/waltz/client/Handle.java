package waltz.client;

import java.time.Duration;
import java.util.concurrent.TimeoutException;

/** A handle to an object of the native library. After its release, calls throw {@link ClientClosedException}. */
record Handle(long number) {
    private static final Runnable NO_CHECK = () -> { };

    /** Calls it and waits. An interrupt withdraws the call. */
    Object ask(String name, Object... arguments) {
        return ask(Request.of(name, arguments));
    }

    Object ask(Request request) {
        return askChecking(request, NO_CHECK);
    }

    /** As {@link #ask}. While a platform thread waits, it runs the check now and then, which may throw. */
    Object askChecking(Request request, Runnable check) {
        try {
            return await(null, request, check);
        } catch (TimeoutException impossible) {
            throw new AssertionError(impossible);
        }
    }

    /** As {@link #ask}, but repeats the call after an interrupt. The thread stays interrupted. */
    Object askUninterruptibly(Request request) {
        boolean isInterrupted = false;
        try {
            while (true) {
                try {
                    return ask(request);
                } catch (WaltzClientRuntimeException error) {
                    if (!(error.getCause() instanceof InterruptedException)) {
                        throw error;
                    }
                    isInterrupted |= Thread.interrupted();
                }
            }
        } finally {
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    long askNumber(String name, Object... arguments) {
        return (Long) ask(name, arguments);
    }

    /** As {@link #ask}, at most so long; null is for ever. */
    Object askWithin(Duration timeout, Request request) throws TimeoutException {
        return await(timeout, request, NO_CHECK);
    }

    private Object await(Duration timeout, Request request, Runnable check) throws TimeoutException {
        long began = System.nanoTime();
        boolean isVirtual = Thread.currentThread().isVirtual();
        Reply reply = new Reply(Native.ask(number, request.bytes(), isVirtual ? 0 : left(timeout, began)));
        if (!reply.isUnfinished()) {
            return reply.result();
        }
        long call = (Long) reply.result();
        try {
            while (!Thread.currentThread().isInterrupted()) {
                check.run();
                long left = left(timeout, began);
                byte[] ended = isVirtual ? VirtualThreads.resume(call, left) : Native.resume(call, left);
                if (ended != null) {
                    return new Reply(ended).result();
                }
                if (left <= 0) {
                    throw new TimeoutException();
                }
            }
            throw new WaltzClientRuntimeException("interrupted", new InterruptedException());
        } finally {
            Native.release(call);
        }
    }

    /** Its last call. */
    void answer(Request request) {
        ask(request);
        release();
    }

    /** Answers a task with what the application has thrown, after so many transactions were applied. */
    void fail(Throwable error, int applied) {
        String kind = "error";
        if (error instanceof NotYetKnownException) {
            kind = "not_yet_known";
        } else if (error instanceof DatabaseWentBackException) {
            kind = "went_back";
        } else if (error instanceof StaleSnapshotException) {
            kind = "stale";
        } else if (error instanceof FinalFailureException) {
            kind = "final";
        } else if (UnreadableException.isCauseOf(error)) {
            kind = "unreadable";
        }
        answer(Request.of("fail", kind, Throwables.describe(error), applied));
    }

    void release() {
        Native.release(number);
    }

    private static long left(Duration timeout, long began) {
        return timeout == null ? Long.MAX_VALUE : Request.micros(timeout) - (System.nanoTime() - began) / 1000;
    }
}

package waltz.client;

import java.util.Map;

/**
 * Carries a trace context from the thread that appends a transaction to the threads that apply it, in the
 * transaction's labels. Install it with {@link WaltzClientConfig#withTracing}. The clients for other languages use
 * the W3C labels {@code traceparent} and {@code tracestate}.
 *
 * <p>An exception from one of these methods is logged, and does not affect the transaction.
 */
public interface Tracing {
    /**
     * Returns the current thread's trace context as labels, or an empty map. The client calls this in {@code append}
     * and {@code submit}, and adds the labels to the transaction unless the application sets one of them itself.
     */
    Map<String, String> capture();

    /**
     * Makes the trace context in these labels current on this thread, until the scope is closed. The client calls this
     * around a decision that runs on one of its threads. The labels may include others, or lack a trace context.
     */
    Scope activate(Map<String, String> labels);

    /** Activates the trace context of a transaction that is being applied. Override it to start a span. */
    default Scope activate(Transaction transaction) {
        return activate(transaction.getLabels());
    }

    /** Activates the trace context of a job, for one attempt. Override it to start a span. */
    default Scope activate(String worker, Job job) {
        return activate(job.transaction());
    }

    /** Wraps a decision that runs on its caller's thread, where the context is active. Override it to start a span. */
    default Scope startDecision() {
        return () -> { };
    }

    /** An active trace context. It is closed on the thread that activated it. */
    @FunctionalInterface
    interface Scope extends AutoCloseable {
        /** Receives the error of a job's attempt, before the scope is closed. */
        default void fail(Throwable error) {
        }

        /** Restores the previous trace context. */
        @Override
        void close();
    }
}

package waltz.client;

import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import waltz.client.Submission.Kind;

/** Starts a client's submissions, holds what they share, and passes their steps on to the pools. */
final class Submissions implements Runnable {
    final Handle client;
    /** Receives the steps of all submissions. Its thread never runs the application's code. */
    final Completions steps;
    final Backlog decisions;
    /** Completes futures, so that blocked decisions delay no result and no deadline. */
    final Backlog results;
    final Deadlocks deadlocks;
    final Tracing tracing;
    final Cancellation closing;
    /** The submissions that have not ended. */
    final Set<Submission> pending = ConcurrentHashMap.newKeySet();
    /** The submission whose code the current thread is running, if any. */
    final ThreadLocal<Submission> running = new ThreadLocal<>();

    private final AtomicLong numbers = new AtomicLong();
    /** Null unless a test has turned them on. */
    private final TestChecks checks;

    Submissions(Handle client, Threads.Pool decisions, Threads.Pool results, Deadlocks deadlocks, Tracing tracing,
        Cancellation closing, TestChecks checks) {
        this.checks = checks;
        this.closing = closing;
        this.client = client;
        this.steps = new Completions(client, deadlocks);
        this.decisions = new Backlog(decisions, this, steps::holdFor);
        this.results = new Backlog(results, this, steps::holdFor);
        this.deadlocks = deadlocks;
        this.tracing = tracing;
    }

    @Override
    public void run() {
        while (steps.next() instanceof List<?> told) {
            steps.complete(told);
            decisions.start();
            results.start();
        }
        decisions.close();
        results.close();
    }

    /** A number that no other submission of this client has. */
    long nextNumber() {
        return numbers.incrementAndGet();
    }

    /** The target is the client, or the job whose final decision this is. */
    Submission submitDecision(Handle target, int partition, CallLimits limits, Submission.Code code) {
        Kind kind = target == client ? Kind.DECISION : Kind.FINAL_DECISION;
        return submit(target, nextNumber(), kind, partition, limits, code);
    }

    /** The client's tasks report under the number when the context is committed and applied. */
    Submission submitContext(long number, int partition, Submission.Code code) {
        return submit(client, number, Kind.CONTEXT, partition, CallLimits.DEFAULT, code);
    }

    private Submission submit(Handle target, long number, Kind kind, int partition, CallLimits limits,
        Submission.Code code) {
        deadlocks.checkAppend(partition);
        Map<String, String> trace = tracing.capture();
        boolean isContext = kind == Kind.CONTEXT;
        Handle submitted = (Handle) target.ask("submit", partition, limits.timeout(), limits.retries(),
            isContext ? number : null, isContext ? orderKey() : null, RunningJobs.handled());
        // A job's final decision commits at most once, so repeating it would show races that can't happen.
        if (checks != null && kind != Kind.FINAL_DECISION) {
            checks.record(submitted, code);
        }
        Submission submission = new Submission(this, submitted, number, kind, partition, code, trace, limits.timeout());
        pending.add(submission);
        return submission;
    }

    /**
     * Contexts with the same key are appended in the order of their submission. Each thread has a key. Contexts that
     * an execution submits have a key of their own, so that they never wait for that execution.
     */
    private long orderKey() {
        Submission outer = running.get();
        return outer == null ? 2 * Thread.currentThread().threadId() : 2 * outer.number() + 1;
    }
}

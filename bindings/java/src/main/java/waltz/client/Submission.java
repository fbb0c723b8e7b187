package waltz.client;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;

/** Drives one submitted context or decision: executes it whenever the native client requests that. */
final class Submission {
    private final Submissions all;
    private final Handle submitted;
    private final long number;
    private final Kind kind;
    private final int partition;
    private final Code code;
    /** The submitter's trace context. */
    private final Map<String, String> trace;
    /** Null if there is none. */
    private final Duration timeout;
    private final long submittedAt = System.nanoTime();
    private final Cancellation cancellation;
    /** An execution that has lost its trial may still be running, and must not overwrite the next one's result. */
    private final Object executing = new Object();
    private final CompletableFuture<End> ended = new CompletableFuture<>();
    private volatile Throwable thrown;
    private volatile Execution latest;
    private volatile boolean mayBeSent;
    /** Whether the native client has ended it. {@link #ended} is completed a little later. */
    private volatile boolean isOver;
    private volatile QueuedExecution queued;

    /** What was submitted. A final decision belongs to a job. */
    enum Kind { CONTEXT, DECISION, FINAL_DECISION }

    /** The application's part. */
    interface Code {
        /** Returns whether there is something to append. */
        boolean execute(Execution execution) throws Exception;

        default void conflicted() {
        }
    }

    /**
     * How a submission ended. The id is null if it declined or failed. The failure is a value, because a future that
     * fails calls {@code toString} of the application's exception, which may throw.
     */
    record End(Long transactionId, boolean isApplied, Throwable failure) {
    }

    Submission(Submissions all, Handle submitted, long number, Kind kind, int partition, Code code,
        Map<String, String> trace, Duration timeout) {
        this.all = all;
        this.submitted = submitted;
        this.number = number;
        this.kind = kind;
        this.partition = partition;
        this.code = code;
        this.trace = trace;
        this.timeout = timeout;
        Cancellation deadline = Cancellation.after(timeout, () -> new ClientTimeoutException(
            "the decision's timeout has passed while it waited for the database; nothing was appended"));
        this.cancellation =
            deadline.or(all.closing).or(() -> isOver ? new CancellationException("the submission has ended") : null);
    }

    long number() {
        return number;
    }

    CompletableFuture<End> ended() {
        return ended;
    }

    boolean needsExecution() {
        return !mayBeSent && !isOver;
    }

    /** Executes it on this thread until it has something to append or has ended. */
    void runUntilSent() {
        while (!mayBeSent && !isOver) {
            runStep();
        }
    }

    /** Executes it on this thread until it has ended. */
    void runToEnd() {
        while (!isOver) {
            runStep();
        }
    }

    /** Leaves all further steps to the threads of the client. */
    void runInBackground() {
        if (!isOver) {
            all.steps.<List<?>>start(submitted, Request.of("next"), partition).whenComplete(this::dispatch);
        }
    }

    /** Withdraws it. Whoever waits for its next step is told that it has ended. */
    void cancel() {
        Native.ask(submitted.number(), Request.of("cancel").bytes(), 0);
    }

    /** Throws what a submission that has ended failed with, if anything. */
    void throwFailure() {
        End end = ended.getNow(null);
        if (end != null && end.failure != null) {
            throw Throwables.rethrow("the decision failed: ", end.failure);
        }
    }

    private void runStep() {
        List<?> step = null;
        RuntimeException failure = null;
        try {
            step = (List<?>) submitted.ask("next");
        } catch (RuntimeException error) {
            boolean isInDoubt = mayBeSent && error.getCause() instanceof InterruptedException;
            failure = !isInDoubt ? error : new InDoubtException(
                "interrupted after the transaction was sent; it may be committed all the same", null);
        }
        if (isLast(step)) {
            release();
            complete(step, failure);
        } else {
            boolean isExecution = step.get(0).equals("execute");
            try (Tracing.Scope scope = isExecution ? all.tracing.startDecision() : SafeTracing.NO_SCOPE) {
                perform(step, 0);
            }
        }
    }

    private void dispatch(List<?> step, Throwable failure) {
        if (isLast(step)) {
            release();
            all.results.add(() -> complete(step, failure));
        } else if (kind == Kind.CONTEXT) {
            all.decisions.add(() -> {
                performTraced(step, 0);
                runInBackground();
            });
        } else {
            // The next step is awaited during the execution, because it may be the deadline or a cancellation.
            mayBeSent = false;
            queued = new QueuedExecution(step);
            all.decisions.add(queued);
            runInBackground();
        }
    }

    private static boolean isLast(List<?> step) {
        return step == null || step.get(0).equals("end");
    }

    private void release() {
        isOver = true;
        if (latest != null && latest.isNamed() && submitted.ask("repeated") instanceof Long earlier) {
            thrown = new RepeatedException(earlier, null);
        }
        submitted.release();
        QueuedExecution execution = queued;
        if (execution != null && !execution.hasStarted && all.decisions.remove(execution)) {
            execution.discard();
        }
    }

    private void complete(List<?> step, Throwable failure) {
        all.pending.remove(this);
        if (failure == null) {
            ended.complete(new End((Long) step.get(1), (Long) step.get(2) != 0, null));
        } else {
            ended.complete(
                new End(null, false, failure instanceof Reply.ApplicationFailed ? applicationError(failure) : failure));
        }
    }

    /** What the latest execution has thrown, or else what its trial has refused it with. */
    private Throwable applicationError(Throwable otherwise) {
        if (thrown != null) {
            return thrown;
        }
        Lease lease = latest == null ? null : latest.snapshots.lease;
        return lease == null || lease.rejection() == null ? otherwise : lease.rejection();
    }

    private void performTraced(List<?> step, long queuedNanos) {
        try (Tracing.Scope scope = all.tracing.activate(trace)) {
            perform(step, queuedNanos);
        }
    }

    private void perform(List<?> step, long queuedNanos) {
        Submission outer = all.running.get();
        all.running.set(this);
        try {
            if (step.get(0).equals("execute")) {
                Handle asker = (Handle) step.get(1);
                Snapshots snapshots = new Snapshots(cancellation, Lease.find(step.size() > 3 ? step.get(3) : null),
                    new PoolWait(timeout, submittedAt, queuedNanos), asker);
                execute(asker, new Execution(partition, (Long) step.get(2), asker, snapshots));
            } else {
                Threads.tell(code::conflicted);
            }
        } finally {
            if (outer == null) {
                all.running.remove();
            } else {
                all.running.set(outer);
            }
        }
    }

    private void execute(Handle asker, Execution execution) {
        synchronized (executing) {
            Lease lease = execution.snapshots.lease;
            if (lease != null && lease.isRevoked()) {
                asker.fail(Lease.lost(), 0);
            } else {
                runCode(asker, execution);
            }
        }
    }

    private void runCode(Handle asker, Execution execution) {
        mayBeSent = false;
        thrown = null;
        latest = execution;
        try {
            boolean appends = execution.snapshots.around(() -> code.execute(execution));
            execution.end();
            mayBeSent = appends;
            asker.answer(appends ? execution.answer(trace) : Request.of("done"));
        } catch (Throwable error) {
            execution.end();
            mayBeSent = false;
            thrown = error;
            asker.fail(error, 0);
        }
    }

    /** An execution of a decision that waits for a thread. It is skipped if the submission ends meanwhile. */
    private final class QueuedExecution implements Runnable {
        private final List<?> step;
        private final long queuedAt = System.nanoTime();
        private volatile boolean hasStarted;

        QueuedExecution(List<?> step) {
            this.step = step;
        }

        @Override
        public void run() {
            hasStarted = true;
            if (isOver) {
                discard();
            } else {
                performTraced(step, System.nanoTime() - queuedAt);
            }
        }

        void discard() {
            ((Handle) step.get(1)).release();
        }
    }
}

package waltz.client;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;

/** Drives one submitted context or decision: executes it whenever the native client requests that. */
final class Submission {
    private final Submissions all;
    private final Handle submitted;
    private final long number;
    private final boolean isContext;
    private final int partition;
    private final Code code;
    /** The submitter's trace context. */
    private final Map<String, String> trace;
    private final Cancellation cancellation;
    private final CompletableFuture<End> ended = new CompletableFuture<>();
    private volatile Throwable thrown;
    private volatile Execution latest;
    private volatile boolean mayBeSent;
    /** Whether the native client has ended it. {@link #ended} is completed a little later. */
    private volatile boolean isOver;
    private volatile QueuedExecution queued;

    /** The application's part. */
    interface Code {
        /** Returns whether there is something to append. */
        boolean execute(Execution execution) throws Exception;

        default void conflicted() {
        }
    }

    /** How a submission ended without an error. The id is null if it declined. */
    record End(Long transactionId, boolean isApplied) {
    }

    Submission(Submissions all, Handle submitted, long number, boolean isContext, int partition, Code code,
        Map<String, String> trace, Cancellation limits) {
        this.all = all;
        this.submitted = submitted;
        this.number = number;
        this.isContext = isContext;
        this.partition = partition;
        this.code = code;
        this.trace = trace;
        this.cancellation = limits.or(() -> isOver ? new CancellationException("the submission has ended") : null);
    }

    long number() {
        return number;
    }

    CompletableFuture<End> ended() {
        return ended;
    }

    /** Whether its last execution gave the native client a transaction. */
    boolean mayBeSent() {
        return mayBeSent;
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
        Throwable failure = ended.handle((end, error) -> error).getNow(null);
        if (failure instanceof RuntimeException error) {
            throw error;
        } else if (failure instanceof Error error) {
            throw error;
        } else if (failure != null) {
            throw new WaltzClientRuntimeException("the decision failed: " + failure, failure);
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
            perform(step);
        }
    }

    private void dispatch(List<?> step, Throwable failure) {
        if (isLast(step)) {
            release();
            all.results.execute(() -> complete(step, failure));
        } else if (isContext) {
            all.decisions.execute(() -> {
                performTraced(step);
                runInBackground();
            });
        } else {
            // The next step is awaited during the execution, because it may be the deadline or a cancellation.
            mayBeSent = false;
            queued = new QueuedExecution(step);
            all.decisions.execute(queued);
            runInBackground();
        }
    }

    private static boolean isLast(List<?> step) {
        return step == null || step.get(0).equals("end");
    }

    private void release() {
        isOver = true;
        if (latest != null && latest.isNamed() && submitted.ask("repeated") instanceof Long earlier) {
            thrown = new RepeatedException(earlier);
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
            ended.complete(new End((Long) step.get(1), (Long) step.get(2) != 0));
        } else {
            ended.completeExceptionally(failure instanceof Reply.ApplicationFailed ? thrown : failure);
        }
    }

    private void performTraced(List<?> step) {
        try (Tracing.Scope scope = all.tracing.activate(trace)) {
            perform(step);
        }
    }

    private void perform(List<?> step) {
        Submission outer = all.running.get();
        all.running.set(this);
        try {
            if (step.get(0).equals("execute")) {
                Handle asker = (Handle) step.get(1);
                execute(asker, new Execution(partition, (Long) step.get(2), asker, cancellation));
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
        mayBeSent = false;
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
                performTraced(step);
            }
        }

        void discard() {
            ((Handle) step.get(1)).release();
        }
    }
}

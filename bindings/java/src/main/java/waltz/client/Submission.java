package waltz.client;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.RejectedExecutionException;

/** A context or decision that was submitted. It is executed whenever the native part says so. */
final class Submission {
    private final Handle submitted;
    private final int partition;
    private final Code code;
    private final Maker maker;
    /** The id of its transaction; null if it declined. */
    private final CompletableFuture<Long> ended = new CompletableFuture<>();
    private Throwable thrown;

    /** The application's part. */
    interface Code {
        /** Whether there is something to append. */
        boolean execute(Execution execution) throws Exception;

        default void conflicted() {
        }
    }

    /** What all submissions of a client use. */
    record Maker(Handle client, Completions completions, Executor executor) {
        /** With a number, the client's tasks tell when it is committed and applied. */
        Submission submit(int partition, Patience patience, Long number, Code code) {
            Handle submitted = (Handle) client.ask("submit", partition, patience.timeout(), patience.retries(), number);
            return new Submission(submitted, partition, code, this);
        }
    }

    private Submission(Handle submitted, int partition, Code code, Maker maker) {
        this.submitted = submitted;
        this.partition = partition;
        this.code = code;
        this.maker = maker;
    }

    CompletableFuture<Long> ended() {
        return ended;
    }

    /** Executes it on this thread until it has something to append or has ended. */
    void attend() {
        boolean hasAppended = false;
        while (!hasAppended && !ended.isDone()) {
            try {
                hasAppended = take((List<?>) submitted.ask("next"));
            } catch (WaltzClientRuntimeException error) {
                fail(error);
            }
        }
    }

    /** Leaves it to the threads of the client. */
    void goOn() {
        if (!ended.isDone()) {
            maker.completions.<List<?>>start(submitted, Request.of("next")).whenComplete((step, error) -> {
                Runnable work = error == null ? () -> takeAndGoOn(step) : () -> fail(error);
                try {
                    maker.executor.execute(work);
                } catch (RejectedExecutionException closed) {
                    work.run();
                }
            });
        }
    }

    /** Whoever waits for its next step is told that it has ended. */
    void cancel() {
        Native.ask(submitted.number(), Request.of("cancel").bytes(), 0);
    }

    private void takeAndGoOn(List<?> step) {
        take(step);
        goOn();
    }

    /** Whether a transaction was given to the client. */
    private boolean take(List<?> step) {
        switch ((String) step.get(0)) {
            case "execute" -> {
                return execute((Handle) step.get(1), new Execution(partition, (Long) step.get(2)));
            }
            case "conflict" -> Threads.tell(code::conflicted);
            default -> {
                submitted.release();
                ended.complete((Long) step.get(1));
            }
        }
        return false;
    }

    private boolean execute(Handle asker, Execution execution) {
        try {
            boolean appends = code.execute(execution);
            asker.answer(appends ? execution.answer() : Request.of("done"));
            return appends;
        } catch (Throwable error) {
            thrown = error;
            asker.fail(error, 0);
            return false;
        }
    }

    private void fail(Throwable error) {
        submitted.release();
        ended.completeExceptionally(error instanceof Reply.ApplicationFailed ? thrown : error);
    }
}

package waltz.client;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/** This process's share of a worker, created by {@link WaltzClient#worker}. It runs until it or its client closes. */
public final class Worker implements AutoCloseable {
    private static final long NANOS_BETWEEN_THREAD_STARTS = TimeUnit.SECONDS.toNanos(1);

    private final Handle worker;
    private final Handlers handlers;
    private final Transaction.Source source;
    private final Set<Worker> open;
    private final Decisions decisions;
    private final List<Runnable> closeListeners = new CopyOnWriteArrayList<>();

    /** The application's code for a worker. All but the first may be null. */
    record Handlers(JobHandler handler, ExhaustionHandler onExhausted, Subscription changes) {
    }

    Worker(Handle worker, Handlers handlers, Transaction.Source source, Set<Worker> open, Decisions decisions) {
        this.worker = worker;
        this.handlers = handlers;
        this.source = source;
        this.open = open;
        this.decisions = decisions;
    }

    /**
     * Returns a transaction that becomes a job of the named worker in another partition, exactly once. Messages from
     * one partition with the same destination and key run in order.
     */
    public static Draft message(String worker, int toPartition, String key, byte[] data) {
        if (toPartition < 0) {
            throw new IllegalArgumentException("a partition cannot be " + toPartition);
        }
        return Envelopes.draft(data, "message", worker, key, toPartition);
    }

    /** Returns the errors that currently block this process, by partition. The worker keeps trying. */
    public Map<Integer, String> problems() {
        Map<Integer, String> problems = new TreeMap<>();
        for (Object item : (List<?>) worker.ask("problems")) {
            List<?> pair = (List<?>) item;
            problems.put(((Long) pair.get(0)).intValue(), (String) pair.get(1));
        }
        return problems;
    }

    /**
     * Waits until the running jobs are committed or time out, and hands this process's share to the others. Inside a
     * handler it gives the running jobs up instead, and they will run again.
     */
    @Override
    public void close() {
        closeListeners.forEach(Runnable::run);
        drain(Threads.currentDuty() == this ? Duration.ZERO : null);
    }

    /** Adds a listener for calls of {@link #close}. A framework that restarts workers uses it to forget this one. */
    public void onClose(Runnable listener) {
        closeListeners.add(listener);
    }

    /**
     * Ends this worker on behalf of its client or framework, without calling the listeners. Jobs that outlast the
     * timeout are given up, and will run again. That counts as no failure or crash, and recording it can take another
     * second. With null, only the timeouts of the jobs apply.
     */
    public void drain(Duration timeout) {
        try {
            if (worker.askNumber("close", timeout) == 0) {
                Threads.LOG.log(Level.WARNING, "a worker closes with unfinished jobs, which will run again");
            }
        } catch (ClientClosedException released) {
            Threads.LOG.log(Level.DEBUG, "the worker was closed before");
        }
    }

    /** Starts no further jobs. The running ones go on. */
    public void stop() {
        try {
            worker.ask("stop");
        } catch (ClientClosedException released) {
            Threads.LOG.log(Level.DEBUG, "the worker was closed before");
        }
    }

    Worker start(Threads threads, WorkerOptions options) {
        String name = options.name;
        Consumer<Handle> work = options.schedule == null ? runner -> work(runner, name) : options.schedule::serve;
        open.add(this);
        threads.beside("waltz-" + name + "-supervisor", () -> supervise(threads, name, work));
        return this;
    }

    /**
     * Starts a thread for each runner that the native library hands out: first as many as the concurrency, and later
     * replacements for threads that are stuck in a handler. It ends once the worker is closed.
     */
    private void supervise(Threads threads, String name, Consumer<Handle> work) {
        while (Completions.nextOf(worker, Request.of("next_runner")) instanceof Handle runner) {
            try {
                threads.beside("waltz-" + name, this, () -> work.accept(runner));
            } catch (OutOfMemoryError error) {
                // Releasing the runner makes the native library ask again.
                runner.release();
                Threads.LOG.log(Level.ERROR, "worker " + name + " can't start a thread, and will try again", error);
                LockSupport.parkNanos(NANOS_BETWEEN_THREAD_STARTS);
            }
        }
        open.remove(this);
        worker.release();
    }

    private void work(Handle runner, String name) {
        try {
            while (Completions.nextOf(runner, Request.of("next")) instanceof List<?> task) {
                Transaction cause = Transaction.listOf(task.get(0), source).get(0);
                Job whole = new Job((String) task.get(2), (String) task.get(3), ((Long) task.get(4)).intValue(), cause);
                Handle asker = (Handle) task.get(5);
                boolean hasChanges = (Long) task.get(7) != 0;
                Subscription.Chosen chosen = hasChanges ? choose(whole, asker) : new Subscription.Chosen(whole, null);
                if (chosen == null) {
                    continue;
                }
                Job job = chosen.job();
                Cancellation closing = Threads.currentCancellation();
                Execution result = new Execution(cause.getPartitionId(), (Long) task.get(1), asker, closing);
                Tracing.Scope span = source.tracing().activate(name, job);
                try (Tracing.Scope scope = cause.tracedIn(span)) {
                    attempt(chosen, handlerFor(task.get(6)), result, asker, span);
                }
            }
        } finally {
            runner.release();
        }
    }

    /** Returns the job for one change, or ends the attempt and returns null. */
    private Subscription.Chosen choose(Job whole, Handle asker) {
        try {
            Subscription.Chosen chosen = handlers.changes().choose(whole, asker);
            if (chosen == null) {
                asker.answer(Request.of("done"));
            }
            return chosen;
        } catch (Throwable error) {
            fail(whole, asker, error);
            return null;
        }
    }

    private JobHandler handlerFor(Object exhausted) {
        if (!(exhausted instanceof List<?> fields)) {
            return handlers.handler();
        }
        Exhaustion exhaustion = new Exhaustion(((Long) fields.get(0)).intValue(), (String) fields.get(1));
        return (job, result) -> handlers.onExhausted().handle(job, exhaustion, result);
    }

    private void attempt(
        Subscription.Chosen chosen, JobHandler handler, Execution result, Handle asker, Tracing.Scope span
    ) {
        Job job = chosen.job();
        RunningJobs.Attempt attempt = RunningJobs.add(job, asker, chosen.change());
        try {
            ScopedValue.where(RunningJobs.HANDLED, asker).call(() -> result.snapshots.around(() -> {
                handler.handle(job, result);
                return null;
            }));
            Decision<?> finalDecision = attempt.endHandler();
            boolean hasResult = result.end();
            if (finalDecision == null) {
                asker.answer(hasResult ? result.answer(source.tracing().capture()) : Request.of("done"));
            } else if (hasResult) {
                throw new IllegalStateException(
                    "the handler has set a result and called finishWith; set the result in the final decision");
            } else {
                decide(job, handlers.handler().adapt(finalDecision), asker);
            }
        } catch (Throwable error) {
            result.end();
            fail(job, asker, error);
            span.fail(error);
        } finally {
            RunningJobs.remove(job);
        }
    }

    private static void fail(Job job, Handle asker, Throwable error) {
        asker.fail(error, 0);
        if (error instanceof FinalFailureException) {
            // The handler has chosen this outcome, so a stack trace would tell nothing.
            String reason = String.valueOf(error.getMessage()).replaceAll("\\p{Cntrl}", " ");
            Threads.LOG.log(Level.WARNING, "job " + job.id() + " has failed finally: " + reason);
        } else if (!UnreadableException.isCauseOf(error)) {
            // The native library logs once that a job waits for a process that can read its changes.
            String outcome = error instanceof StaleSnapshotException ? " runs again" : " has failed";
            Threads.LOG.log(Level.WARNING, "job " + job.id() + outcome, error);
        }
    }

    private void decide(Job job, Decision<?> decision, Handle asker) {
        CallLimits limits = CallLimits.of(Duration.of(asker.askNumber("decision_timeout"), ChronoUnit.MICROS));
        try {
            decisions.submitAndWait(asker, job.transaction().getPartitionId(), limits, decision);
        } catch (ClientClosedException | InDoubtException | RepeatedException discarded) {
            // These outcomes need not fail the attempt, and the native library logs them.
            Threads.LOG.log(Level.DEBUG, "the final decision of job " + job.id() + " was given up", discarded);
        }
        asker.release();
    }
}

package waltz.client;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;

/** This process's share of a worker, created by {@link WaltzClient#worker}. It runs until it or its client closes. */
public final class Worker implements AutoCloseable {
    private final Handle worker;
    private final JobHandler handler;
    private final Transaction.Source source;
    private final Set<Worker> open;
    private final AtomicInteger running = new AtomicInteger();
    private final Runnable loop = this::work;

    Worker(Handle worker, JobHandler handler, Transaction.Source source, Set<Worker> open) {
        this.worker = worker;
        this.handler = handler;
        this.source = source;
        this.open = open;
    }

    /**
     * Returns a transaction that becomes a job of the named worker in another partition, exactly once. Messages from
     * one partition with the same destination and key run in order.
     */
    public static Draft message(String worker, int toPartition, String key, byte[] data) {
        if (toPartition < 0) {
            throw new IllegalArgumentException("a partition cannot be " + toPartition);
        }
        return draft(worker, "waltz-message", key, data).label("to", Integer.toString(toPartition));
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
     * Waits until the running jobs are committed, and hands this process's share to the others. Inside a handler it
     * gives the running jobs up instead, and they will run again.
     */
    @Override
    public void close() {
        close(Threads.currentDuty() == loop ? Duration.ZERO : null);
    }

    void close(Duration timeout) {
        try {
            worker.askWithin(timeout, Request.of("close"));
        } catch (TimeoutException late) {
            Threads.LOG.log(System.Logger.Level.WARNING, "a worker closes with unfinished jobs, which will run again");
        } catch (ClientClosedException released) {
            Threads.LOG.log(System.Logger.Level.DEBUG, "the worker was closed before");
        }
        open.remove(this);
    }

    static Draft draft(String worker, String event, String key, byte[] data) {
        PartitionLocalLock lock = new PartitionLocalLock("waltz-worker", worker);
        return new Draft(data).event(event).label("key", key).appendLock(lock);
    }

    Worker start(Threads threads, WorkerOptions options) {
        open.add(this);
        running.set(options.concurrency);
        for (int index = 0; index < options.concurrency; index++) {
            threads.beside("waltz-" + options.name, loop);
        }
        return this;
    }

    private void work() {
        while (Completions.nextOf(worker, Request.of("next")) instanceof List<?> task) {
            Transaction transaction = Transaction.listOf(task.get(0), source).get(0);
            Job job = new Job((String) task.get(2), (String) task.get(3), ((Long) task.get(4)).intValue(), transaction);
            attempt(job, new Execution(transaction.getPartitionId(), (Long) task.get(1)), (Handle) task.get(5));
        }
        if (running.decrementAndGet() == 0) {
            worker.release();
        }
    }

    private void attempt(Job job, Execution result, Handle asker) {
        try (Tracing.Scope scope = job.transaction().activateTrace()) {
            handler.handle(job, result);
            asker.answer(result.end() ? result.answer(source.tracing().capture()) : Request.of("done"));
        } catch (Throwable error) {
            result.end();
            asker.fail(error, 0);
            Threads.tell(() -> Threads.LOG.log(System.Logger.Level.WARNING, "job " + job.id() + " has failed", error));
        }
    }
}

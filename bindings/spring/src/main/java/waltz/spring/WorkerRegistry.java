package waltz.spring;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import waltz.client.JobHandler;
import waltz.client.Worker;
import waltz.client.WorkerOptions;

/** The workers that should run in this application. It outlives the clients, which end when the context stops. */
final class WorkerRegistry {
    private final List<Entry> entries = new CopyOnWriteArrayList<>();

    private static final class Entry {
        private final WorkerOptions options;
        private final JobHandler handler;
        /** Null while it does not run. */
        private volatile Worker running;
        /** Whether the application started it by a call, before the context was last stopped. */
        private volatile boolean isFromEarlierRun;
        private boolean isStartedByCall;

        Entry(WorkerOptions options, JobHandler handler) {
            this.options = options;
            this.handler = handler;
        }
    }

    /** Adds a worker that {@link #startAll} starts. */
    void declare(WorkerOptions options, JobHandler handler) {
        entries.add(new Entry(options, handler));
    }

    /** Starts a worker that stays registered until the application closes it. */
    Worker startAndRegister(StarterClient client, WorkerOptions options, JobHandler handler) {
        Worker worker = client.startWorker(options, handler);
        // The application restarts this worker itself, so the registry must not run a second one.
        entries.stream().filter(entry -> entry.isFromEarlierRun && entry.options.name().equals(options.name()))
            .forEach(entry -> remove(entry, null));
        Entry entry = new Entry(options, handler);
        entry.running = worker;
        entry.isStartedByCall = true;
        entries.add(entry);
        worker.onClose(() -> remove(entry, worker));
        return worker;
    }

    /** Starts the workers that don't run. */
    void startAll(StarterClient client) {
        for (Entry entry : entries) {
            synchronized (entry) {
                if (entry.running == null && entries.contains(entry)) {
                    entry.running = client.startWorker(entry.options, entry.handler);
                }
            }
        }
    }

    /** Stops handing out jobs, and returns the action that waits for the running ones and gives up the late ones. */
    Runnable stopAll(Duration timeout) {
        long began = System.nanoTime();
        List<Worker> stopped = new ArrayList<>();
        for (Entry entry : entries) {
            synchronized (entry) {
                if (entry.running != null) {
                    entry.running.stop();
                    stopped.add(entry.running);
                }
                entry.running = null;
                entry.isFromEarlierRun = entry.isStartedByCall;
            }
        }
        return () -> stopped.forEach(worker -> worker.drain(timeout.minusNanos(System.nanoTime() - began)));
    }

    /** The names of the workers that should run and don't. */
    List<String> stopped() {
        return entries.stream().filter(entry -> entry.running == null).map(entry -> entry.options.name()).toList();
    }

    /** Closes the entry's worker, unless it is the one that the application is closing. */
    private void remove(Entry entry, Worker closing) {
        Worker running;
        synchronized (entry) {
            entries.remove(entry);
            running = entry.running;
        }
        if (running != null && running != closing) {
            running.close();
        }
    }
}

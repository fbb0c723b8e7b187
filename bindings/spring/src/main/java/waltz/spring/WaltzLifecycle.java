package waltz.spring;

import java.time.Duration;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;
import org.springframework.context.SmartLifecycle;
import waltz.client.WaltzClientConfig;

/**
 * Connects the client once all beans exist, so after migrations and schema creation, and closes it before any bean is
 * destroyed. Its phase is below those of the workers, web servers, task executors and message listeners, which call
 * the client.
 */
final class WaltzLifecycle implements SmartLifecycle {
    static final int PHASE = -1000;
    /** A constructor that fails waits for its callbacks, so they must not wait for it without a limit. */
    private static final long SECONDS_FOR_CONSTRUCTOR = 10;

    private final Supplier<WaltzClientConfig> config;
    private final Supplier<SpringCallbacks> callbacks;
    private final Duration shutdownTimeout;
    private final boolean isRebuild;
    private final WorkerRegistry workers = new WorkerRegistry();
    /** It stays set while the client closes, so that the calls in flight can finish. */
    private final AtomicReference<StarterClient> client = new AtomicReference<>();
    private volatile CompletableFuture<Void> constructed = CompletableFuture.completedFuture(null);
    private volatile boolean isRunning;

    /** The suppliers are called at the start, because the applier usually depends on the {@link WaltzTemplate}. */
    WaltzLifecycle(Supplier<WaltzClientConfig> config, Supplier<SpringCallbacks> callbacks, Duration shutdownTimeout,
        boolean isRebuild) {
        this.config = config;
        this.callbacks = callbacks;
        this.shutdownTimeout = shutdownTimeout;
        this.isRebuild = isRebuild;
    }

    /** Runs a step of the shutdown on a thread of its own, so that Spring can stop other beans and limit the wait. */
    static void stopInBackground(Runnable step, Runnable callback) {
        Thread thread = new Thread(() -> {
            try {
                step.run();
            } finally {
                callback.run();
            }
        }, "waltz-shutdown");
        thread.setDaemon(true);
        thread.start();
    }

    WorkerRegistry workers() {
        return workers;
    }

    Duration shutdownTimeout() {
        return shutdownTimeout;
    }

    /** In a rebuild, the client serves only reads and the vault. It mounts no partition, and so runs no job. */
    boolean isRebuild() {
        return isRebuild;
    }

    boolean hasApplier() {
        StarterClient current = client.get();
        return current != null && current.callbacks() != null;
    }

    /** Null before the start and after the stop. */
    StarterClient clientIfRunning() {
        return isRunning ? client.get() : null;
    }

    /** The client for the application's calls. {@code apply} may need it before its constructor has returned. */
    StarterClient client() {
        if (!constructed.isDone()) {
            constructed.copy().completeOnTimeout(null, SECONDS_FOR_CONSTRUCTOR, TimeUnit.SECONDS).join();
        }
        StarterClient current = client.get();
        if (current == null) {
            throw new IllegalStateException("the Waltz client is not running: it starts after all beans are "
                + "initialized and stops with the application. Use an ApplicationRunner for calls at startup");
        }
        return current;
    }

    @Override
    public void start() {
        SpringCallbacks created = callbacks.get();
        WaltzClientConfig settings = config.get();
        constructed = new CompletableFuture<>();
        try {
            client.set(new StarterClient(created, settings, workers));
            if (isRebuild) {
                client.get().setPartitions(Set.of());
            }
            isRunning = true;
        } finally {
            constructed.complete(null);
        }
    }

    @Override
    public void stop() {
        beginStop().run();
    }

    @Override
    public void stop(Runnable callback) {
        stopInBackground(beginStop(), callback);
    }

    @Override
    public boolean isRunning() {
        return isRunning;
    }

    @Override
    public int getPhase() {
        return PHASE;
    }

    private Runnable beginStop() {
        isRunning = false;
        StarterClient stopping = client.get();
        // These were started after the phase of the workers had ended.
        Runnable drain = workers.stopAll(shutdownTimeout);
        return () -> {
            drain.run();
            if (stopping != null) {
                stopping.closeWithAppender(shutdownTimeout);
                client.compareAndSet(stopping, null);
            }
        };
    }
}

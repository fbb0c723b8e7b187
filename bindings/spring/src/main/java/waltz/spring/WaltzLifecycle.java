package waltz.spring;

import java.util.function.Supplier;
import org.springframework.context.SmartLifecycle;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;

/**
 * Connects the client once all beans exist, so after migrations and schema creation, and closes it before any bean is
 * destroyed. Its phase is below those of web servers, task executors and message listeners, which call the client.
 */
final class WaltzLifecycle implements SmartLifecycle {
    private static final int PHASE = -1000;

    private final Supplier<WaltzClientConfig> config;
    private final Supplier<SpringCallbacks> callbacks;
    private volatile Running running;

    /** The callbacks are null if the application has no {@link TransactionApplier}. */
    record Running(WaltzClient client, SpringCallbacks callbacks) {
    }

    /** The suppliers are called at the start, because the applier usually depends on the {@link WaltzTemplate}. */
    WaltzLifecycle(Supplier<WaltzClientConfig> config, Supplier<SpringCallbacks> callbacks) {
        this.config = config;
        this.callbacks = callbacks;
    }

    /** Null before the start and after the stop. */
    Running running() {
        return running;
    }

    @Override
    public void start() {
        SpringCallbacks created = callbacks.get();
        running = new Running(new WaltzClient(created, config.get()), created);
    }

    @Override
    public void stop() {
        Running stopped = running;
        running = null;
        if (stopped != null) {
            stopped.client().close();
        }
    }

    @Override
    public boolean isRunning() {
        return running != null;
    }

    @Override
    public int getPhase() {
        return PHASE;
    }
}

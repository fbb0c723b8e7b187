package waltz.spring;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import waltz.client.Entities;
import waltz.client.EntityType;
import waltz.client.JobHandler;
import waltz.client.TypedEntity;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;
import waltz.client.Worker;
import waltz.client.WorkerOptions;

/** The client of one run of the application context. Its workers read snapshots, and run again after a restart. */
final class StarterClient extends WaltzClient {
    private final SpringCallbacks callbacks;
    private final WaltzClientConfig config;
    private final WorkerRegistry workers;
    /** By the class and kind of their type, and their number of partitions. */
    private final Map<List<?>, Entities<?, ?>> sharedEntities = new ConcurrentHashMap<>();
    private final Object appenderLock = new Object();
    /** Null until it is needed. */
    private WaltzClient appender;
    private boolean isClosed;

    StarterClient(SpringCallbacks callbacks, WaltzClientConfig config, WorkerRegistry workers) {
        super(callbacks, config);
        this.callbacks = callbacks;
        this.config = config;
        this.workers = workers;
    }

    /** Null if the application has no {@link TransactionApplier}. */
    SpringCallbacks callbacks() {
        return callbacks;
    }

    @Override
    public Worker worker(WorkerOptions options, JobHandler handler) {
        return workers.startAndRegister(this, options, Objects.requireNonNull(handler, "the handler"));
    }

    /** Returns the same handle for all entity types with the same {@link #classOf class}. */
    @SuppressWarnings("unchecked")
    <S, C> Entities<S, C> sharedEntities(EntityType<S, C> type, int partitions) {
        List<?> key = List.of(classOf(type), type.kind(), partitions);
        return (Entities<S, C>) sharedEntities.computeIfAbsent(key, unused -> entities(type, partitions));
    }

    /** Returns the application's class that identifies an entity type. For a typed entity, that is its state. */
    static Class<?> classOf(EntityType<?, ?> type) {
        return type instanceof TypedEntity<?, ?> typed ? typed.stateType() : type.getClass();
    }

    /** Starts a worker that the registry knows. */
    Worker startWorker(WorkerOptions options, JobHandler handler) {
        return super.worker(options, options.readsRows() ? SnapshotHandler.around(handler, callbacks) : handler);
    }

    /** Returns a client without callbacks. Its appends to the partition do not wait for the database. */
    WaltzClient appenderTo(int partition) {
        synchronized (appenderLock) {
            if (isClosed) {
                throw new IllegalStateException("the Waltz client has stopped with the application");
            }
            if (appender == null) {
                appender = new WaltzClient(config);
            }
            Set<Integer> mounted = new HashSet<>(appender.getPartitions());
            if (mounted.add(partition)) {
                appender.setPartitions(mounted);
            }
            return appender;
        }
    }

    /** Closes the appender last, because the hooks of the last batches may use it. */
    void closeWithAppender(Duration timeout) {
        try {
            close(timeout);
        } finally {
            closeAppender(timeout);
        }
    }

    private void closeAppender(Duration timeout) {
        synchronized (appenderLock) {
            isClosed = true;
            if (appender != null) {
                appender.close(timeout);
            }
        }
    }
}

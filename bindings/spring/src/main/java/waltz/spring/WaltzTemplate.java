package waltz.spring;

import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;
import waltz.client.AppendedOnce;
import waltz.client.CallLimits;
import waltz.client.Decided;
import waltz.client.Decision;
import waltz.client.Draft;
import waltz.client.Entities;
import waltz.client.EntityContext;
import waltz.client.EntityRef;
import waltz.client.EntityType;
import waltz.client.JobHandler;
import waltz.client.NamedRequest;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientRuntimeException;

/**
 * Submits decisions and appends transactions. It can be used once the application context has started.
 *
 * <p>A decision runs on a thread of the client, where {@code JdbcTemplate} and JPA read a snapshot of the database.
 * In an application with a {@link TransactionApplier}, the calls that wait for the log throw
 * {@link org.springframework.transaction.IllegalTransactionStateException} if the caller has a database transaction
 * open. Afterwards the caller's open-in-view entities are detached, so that it reads what was applied. A job's
 * handler may make these calls: it gives up its snapshot while it waits, and reads a new one afterwards.
 */
public class WaltzTemplate {
    private final WaltzLifecycle lifecycle;
    private final CallLimits defaultLimits;
    /** Null if the property is not set. */
    private final Integer partitions;

    WaltzTemplate(WaltzLifecycle lifecycle, WaltzProperties properties) {
        this.lifecycle = lifecycle;
        this.defaultLimits = CallLimits.of(properties.timeout());
        this.partitions = properties.partitions();
    }

    /** Submits a decision to the partition of a key. */
    public <T> Decided<T> submit(String key, Decision<T> decision) {
        return submit(partitionOf(key), decision);
    }

    /**
     * Executes a decision until its transaction is committed or it declines, for at most {@code waltz.timeout}.
     * Unless {@link Decided#committedButNotApplied} says otherwise, the transaction is applied on return. An unchecked
     * exception of the decision is thrown as it is, and a checked one inside a {@link WaltzClientRuntimeException}.
     */
    public <T> Decided<T> submit(int partitionId, Decision<T> decision) {
        return submit(partitionId, defaultLimits, decision);
    }

    /** Like {@link #submit(int, Decision)}, with the given limits instead of {@code waltz.timeout}. */
    public <T> Decided<T> submit(int partitionId, CallLimits limits, Decision<T> decision) {
        StarterClient client = prepareToWait("WaltzTemplate.submit");
        if (client.callbacks() == null) {
            return await(client.submit(partitionId, limits, decision));
        }
        SnapshotDecision<T> inSnapshot = new SnapshotDecision<>(client.callbacks(), decision);
        CompletableFuture<Decided<T>> future = client.submit(partitionId, limits, inSnapshot);
        try {
            return await(future);
        } finally {
            // The future is done, so the listeners run on this thread, where they can call the template again.
            future.whenComplete(inSnapshot::onOutcome);
        }
    }

    /**
     * Submits the decision of a request that callers repeat, and returns the id of the request's transaction once it is
     * applied. The decision either sets that transaction, or finds it in the database and returns its id. The wait for
     * {@code apply} has its own {@code waltz.timeout}. After any exception, the request may be committed.
     *
     * @throws IllegalStateException if the decision has neither set a transaction nor returned an id
     */
    public long submitOrFind(String key, Decision<Long> decision) {
        long id = Decided.appendedOrFound(submit(key, decision));
        awaitApplied(key, id);
        return id;
    }

    /**
     * Submits a decision without waiting. The future completes on one of the client's threads. The listeners of the
     * decision's events run like code that is chained to it.
     */
    public <T> CompletableFuture<Decided<T>> submitAsync(int partitionId, CallLimits limits, Decision<T> decision) {
        StarterClient client = isAfterCompletion() ? lifecycle.client() : prepareToWait("WaltzTemplate.submitAsync");
        if (client.callbacks() == null) {
            return client.submit(partitionId, limits, decision);
        }
        SnapshotDecision<T> inSnapshot = new SnapshotDecision<>(client.callbacks(), decision);
        CompletableFuture<Decided<T>> future = client.submit(partitionId, limits, inSnapshot);
        future.whenComplete(inSnapshot::onOutcome);
        return future;
    }

    /**
     * Appends one transaction without a decision, and returns its id. In a listener that runs after a database
     * transaction, it waits only for the commit and not for {@code apply}.
     */
    public long append(int partitionId, Draft draft) {
        return await(appenderTo(partitionId).append(partitionId, defaultLimits, draft));
    }

    /** Like {@link #append}, but at most once for a request name. A job's handler has to name its appends. */
    public AppendedOnce appendOnce(int partitionId, String request, Draft draft) {
        return await(appenderTo(partitionId).appendOnce(partitionId, request, defaultLimits, draft));
    }

    private WaltzClient appenderTo(int partitionId) {
        return isAfterCompletion() ? lifecycle.client().appenderTo(partitionId) : prepareToWait("WaltzTemplate.append");
    }

    /** Waits until a transaction is applied to this instance's database, for at most {@code waltz.timeout}. */
    public void awaitApplied(int partitionId, long transactionId) {
        prepareToWait("WaltzTemplate.awaitApplied").awaitApplied(partitionId, transactionId, defaultLimits.timeout());
        detachStaleEntities();
    }

    /** Like {@link #awaitApplied(int, long)}, for the partition of a key. */
    public void awaitApplied(String key, long transactionId) {
        awaitApplied(partitionOf(key), transactionId);
    }

    /**
     * Returns the application's handle to the entities of one type, whose calls take at most {@code waltz.timeout}.
     * Call this wherever you need the handle, and do not keep it: a restart of the application context replaces it.
     * Types with the same kind and class, or class of state, share the handle that the first of them has opened.
     * {@link WaltzClient#entities} describes the arguments.
     */
    public <S, C> Entities<S, C> entities(EntityType<S, C> type, int numPartitions) {
        return lifecycle.client().sharedEntities(type, numPartitions).withTimeout(defaultLimits.timeout());
    }

    /** Runs {@linkplain WaltzClient#decide(List, Function) one decision} on entities from {@link #entities}. */
    public <T> T decide(List<? extends EntityRef<?, ?>> entities, Function<EntityContext, T> decision) {
        return lifecycle.client().decide(entities, decision);
    }

    /** Like {@link #decide(List, Function)}, but commits at most once for the request's name. */
    public <T> T decide(List<? extends EntityRef<?, ?>> entities, NamedRequest<? super T> request,
        Function<EntityContext, T> decision) {
        return lifecycle.client().decide(entities, request, decision);
    }

    /**
     * Waits until the application's {@link waltz.client.ReadModel} has all changes of an entity that were committed
     * before the call, for at most {@code waltz.timeout}.
     */
    public void awaitApplied(Entities<?, ?> entities, String key) {
        prepareToWait("WaltzTemplate.awaitApplied");
        entities.awaitApplied(key, defaultLimits.timeout());
        detachStaleEntities();
    }

    /** Returns the partition of a key. Keys are spread over {@code waltz.partitions} partitions. */
    public int partitionOf(String key) {
        if (partitions == null) {
            throw new IllegalStateException("set waltz.partitions to the number of partitions that keys are spread "
                + "over. The log's own number is not used: when partitions are added, keys would move away from their "
                + "locks");
        }
        return WaltzClient.partitionOf(key, partitions);
    }

    /**
     * Returns the underlying client. Its workers read snapshots, but decisions submitted directly to it do not. Do not
     * close it, and do not keep it: a restart of the application context replaces it.
     */
    public WaltzClient client() {
        return lifecycle.client();
    }

    /**
     * Marks a handler for {@link WaltzClient#worker} that uses the database as a request does. It can write to tables
     * that {@code apply} does not maintain, at least once. Its result must not depend on what it reads from a cache.
     */
    public static JobHandler withoutSnapshot(JobHandler handler) {
        return new SnapshotHandler.WithMode(
            Objects.requireNonNull(handler, "the handler"), HandlerMode.WITHOUT_SNAPSHOT);
    }

    /** Returns the client, or throws if this thread must not wait for it. */
    StarterClient prepareToWait(String call) {
        StarterClient client = lifecycle.client();
        if (client.callbacks() != null) {
            client.callbacks().prepareToWait(call);
        }
        return client;
    }

    /** Without an applier nothing has changed, and the caller may be inside a transaction with pending changes. */
    void detachStaleEntities() {
        if (lifecycle.hasApplier()) {
            PersistenceContexts.clear();
        }
    }

    private boolean isAfterCompletion() {
        SpringCallbacks callbacks = lifecycle.client().callbacks();
        return callbacks != null && callbacks.isAfterCompletion();
    }

    private <T> T await(CompletableFuture<T> future) {
        try {
            return future.get();
        } catch (InterruptedException interrupt) {
            future.cancel(false);
            Thread.currentThread().interrupt();
            throw new WaltzClientRuntimeException(
                "interrupted while waiting for Waltz; the transaction may still be committed", interrupt);
        } catch (ExecutionException failed) {
            if (failed.getCause() instanceof RuntimeException error) {
                throw error;
            } else if (failed.getCause() instanceof Error error) {
                throw error;
            }
            throw new WaltzClientRuntimeException("the decision failed: " + failed.getCause(), failed.getCause());
        } finally {
            detachStaleEntities();
        }
    }
}

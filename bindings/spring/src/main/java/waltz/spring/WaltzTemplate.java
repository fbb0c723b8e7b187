package waltz.spring;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import waltz.client.CallLimits;
import waltz.client.Decided;
import waltz.client.Decision;
import waltz.client.Draft;
import waltz.client.Patience;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientRuntimeException;

/**
 * Submits decisions and appends transactions. It can be used once the application context has started.
 *
 * <p>A decision runs on a thread of the client, where {@code JdbcTemplate} and JPA read a snapshot of the database.
 * In an application with a {@link TransactionApplier}, the calls that wait for the log throw
 * {@link org.springframework.transaction.IllegalTransactionStateException} if the caller has a database transaction
 * open. Afterwards the caller's open-in-view entities are detached, so that it reads what was applied.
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
        return await(submitAsync(partitionId, limits, decision));
    }

    /** Equivalent to {@link #submit(int, CallLimits, Decision)}. */
    public <T> Decided<T> submit(int partitionId, Patience patience, Decision<T> decision) {
        return submit(partitionId, patience.toCallLimits(), decision);
    }

    /** Submits a decision without waiting. The future completes on one of the client's threads. */
    public <T> CompletableFuture<Decided<T>> submitAsync(int partitionId, CallLimits limits, Decision<T> decision) {
        WaltzLifecycle.Running running = prepareToWait("submit");
        SpringCallbacks callbacks = running.callbacks();
        return running.client()
            .submit(partitionId, limits, callbacks == null ? decision : callbacks.inSnapshot(decision));
    }

    /** Equivalent to {@link #submitAsync(int, CallLimits, Decision)}. */
    public <T> CompletableFuture<Decided<T>> submitAsync(int partitionId, Patience patience, Decision<T> decision) {
        return submitAsync(partitionId, patience.toCallLimits(), decision);
    }

    /** Appends one transaction without a decision, and returns its id. */
    public long append(int partitionId, Draft draft) {
        return await(prepareToWait("append").client().append(partitionId, defaultLimits, draft));
    }

    /** Waits until a transaction is applied to this instance's database, for at most {@code waltz.timeout}. */
    public void awaitApplied(int partitionId, long transactionId) {
        prepareToWait("awaitApplied").client().awaitApplied(partitionId, transactionId, defaultLimits.timeout());
        detachStaleEntities();
    }

    /** Like {@link #awaitApplied(int, long)}, for the partition of a key. */
    public void awaitApplied(String key, long transactionId) {
        awaitApplied(partitionOf(key), transactionId);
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

    /** Returns the underlying client. Decisions submitted directly to it get no snapshot. Do not close it. */
    public WaltzClient client() {
        return running().client();
    }

    private WaltzLifecycle.Running running() {
        WaltzLifecycle.Running running = lifecycle.running();
        if (running == null) {
            throw new IllegalStateException("the Waltz client is not running: it starts after all beans are "
                + "initialized and stops with the application. Use an ApplicationRunner for calls at startup");
        }
        return running;
    }

    private WaltzLifecycle.Running prepareToWait(String call) {
        WaltzLifecycle.Running running = running();
        if (running.callbacks() != null) {
            running.callbacks().prepareToWait(call);
        }
        return running;
    }

    /** Without an applier nothing has changed, and the caller may be inside a transaction with pending changes. */
    private void detachStaleEntities() {
        WaltzLifecycle.Running running = lifecycle.running();
        if (running != null && running.callbacks() != null) {
            PersistenceContexts.clear();
        }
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

package waltz.client;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;

/** The snapshots of one execution of a decision or job. Its outcome counts only if all of them were valid. */
final class Snapshots {
    /** Finds the execution when the application has wrapped its builder. */
    private static final ThreadLocal<Snapshots> CURRENT = new ThreadLocal<>();

    /** Null unless the execution is tried. */
    final Lease lease;

    private final Cancellation cancellation;
    /** Null unless a client executes a decision. */
    private final PoolWait poolWait;
    /** Takes the answer of a submitted decision, which needs a lock if it reads. Null for jobs and the checks. */
    private final Handle asker;
    private final List<MarksOperation> open = new CopyOnWriteArrayList<>();
    private volatile Exception failure;

    Snapshots(Cancellation cancellation) {
        this(cancellation, null, null, null);
    }

    Snapshots(Cancellation cancellation, Lease lease, PoolWait poolWait, Handle asker) {
        this.cancellation = cancellation;
        this.lease = lease;
        this.poolWait = poolWait;
        this.asker = asker;
    }

    /** The lease of the tried decision that this thread is running, or null. */
    static Lease currentLease() {
        Snapshots running = CURRENT.get();
        return running == null ? null : running.lease;
    }

    static Snapshots of(TransactionBuilder builder) {
        Snapshots running = builder instanceof Execution execution ? execution.snapshots : CURRENT.get();
        return running == null ? new Snapshots(Threads.currentCancellation()) : running;
    }

    /**
     * Runs the application's code, and ends the snapshots that it left open. The failure of a snapshot replaces
     * whatever the code has returned or thrown.
     */
    <T> T around(Callable<T> code) throws Exception {
        Snapshots outer = CURRENT.get();
        CURRENT.set(this);
        try {
            return code.call();
        } finally {
            CURRENT.set(outer);
            open.forEach(this::end);
            if (lease != null) {
                lease.giveBack();
            }
            if (failure != null) {
                throw failure;
            }
        }
    }

    Connection open(MarksTable table, TransactionBuilder builder) throws SQLException {
        if (lease != null && lease.belongsTo(table)) {
            return lease.lend();
        }
        if (poolWait != null) {
            table.requireAttachedForTrials();
        }
        MarksOperation operation = new MarksOperation(table, cancellation,
            Request.of("snapshot", builder.getPartitionId(), builder.getHighWaterMark())).limitedBy(poolWait);
        try {
            builder.computedAt((Long) operation.run());
            if (asker != null) {
                operation.reportReadsTo(asker);
            }
        } catch (SQLException | RuntimeException | Error error) {
            operation.close();
            throw error;
        }
        open.add(operation);
        return operation.lendSnapshot(() -> {
            Exception error = end(operation);
            if (error != null) {
                throw DatabaseError.rethrow(error);
            }
        });
    }

    /** Returns the snapshot's failure, or null if it was valid or has ended before. */
    private synchronized Exception end(MarksOperation operation) {
        try (operation) {
            if (open.contains(operation)) {
                operation.endSnapshot();
            }
            return null;
        } catch (SQLException | RuntimeException error) {
            failure = error;
            return error;
        } finally {
            open.remove(operation);
        }
    }
}

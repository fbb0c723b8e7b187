package waltz.client;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;

/**
 * The right of one decision to read through the connection of a trial. The trial's thread publishes the lease and
 * waits, while the decision runs on a thread of its own. The trial can revoke the lease at any time.
 */
final class Lease {
    /** By the number of the decision, which is unique in the process. */
    private static final Map<Long, Lease> PUBLISHED = new ConcurrentHashMap<>();

    /** Whether {@link TestChecks} lend their connection, instead of a trial. */
    final boolean isForChecks;

    /** The marks tables whose snapshots the lease replaces. All are in one database. */
    private final List<MarksTable> tables;
    private final DatabaseTransaction transaction;
    private final Handle operation;
    private final List<GuardedConnection> lent = new CopyOnWriteArrayList<>();
    private boolean isRevoked;
    private boolean isRead;
    private volatile Throwable rejection;

    Lease(MarksTable table, DatabaseTransaction transaction, Handle operation) {
        this(List.of(table), transaction, operation, false);
    }

    private Lease(List<MarksTable> tables, DatabaseTransaction transaction, Handle operation, boolean isForChecks) {
        this.tables = tables;
        this.isForChecks = isForChecks;
        this.transaction = transaction;
        this.operation = operation;
    }

    /** The checks run a decision on their own thread, so this lease is not published. */
    static Lease ofChecks(List<MarksTable> tables, DatabaseTransaction transaction, Handle operation) {
        return new Lease(tables, transaction, operation, true);
    }

    /** Returns null for an execution without a number, which is not tried. An evicted one gets a revoked lease. */
    static Lease find(Object number) {
        if (number == null) {
            return null;
        }
        Lease lease = PUBLISHED.get(number);
        if (lease == null) {
            lease = new Lease(List.of(), null, null, false);
            lease.revoke();
        }
        return lease;
    }

    /** Blocks until the decision has ended or is evicted, and returns the trial's next step. */
    List<?> publishAndWait(long number) {
        PUBLISHED.put(number, this);
        try {
            return (List<?>) operation.ask("wait");
        } finally {
            PUBLISHED.remove(number);
            revoke();
        }
    }

    boolean belongsTo(MarksTable other) {
        return tables.contains(other);
    }

    /** A decision that executes no statement on the connection has not seen the trial. */
    Connection lend() {
        return lend(sql -> markAsRead());
    }

    private synchronized Connection lend(Consumer<String> onStatement) {
        requireValid();
        GuardedConnection guarded = GuardedConnection.forTriedDecision(transaction, operation, onStatement);
        lent.add(guarded);
        return guarded.lent();
    }

    private synchronized void markAsRead() {
        if (!isRead && !isRevoked) {
            isRead = true;
            operation.ask("mark_as_read");
        }
    }

    /** The failure of an execution whose lease was revoked. */
    static StaleSnapshotException lost() {
        return new StaleSnapshotException("this execution of the decision is discarded, because its trial has ended. "
            + "A decision must be short: move slow work before submit, or into a worker");
    }

    synchronized boolean isRevoked() {
        return isRevoked;
    }

    private void requireValid() {
        if (isRevoked) {
            throw lost();
        }
    }

    /** Ends the lease when the decision returns, and throws if the decision had lost it. */
    synchronized void giveBack() {
        requireValid();
        revoke();
    }

    private synchronized void revoke() {
        isRevoked = true;
        lent.forEach(GuardedConnection::end);
    }

    /** Whether a call that began before the revocation is still in the driver. */
    boolean isInUse() {
        return lent.stream().anyMatch(GuardedConnection::isInUse);
    }

    void cancelStatements() {
        lent.forEach(GuardedConnection::cancelStatements);
    }

    /** Ends the trial if it holds the write lock of the SQLite file that this connection has to write to. */
    void makeWayFor(Connection sqlite) throws SQLException {
        Connection own;
        synchronized (this) {
            if (isRevoked || tables.stream().noneMatch(table -> MarksTable.SQLITE.equals(table.dialect()))) {
                return;
            }
            own = lend(sql -> { });
        }
        if (fileOf(own).equals(fileOf(sqlite))) {
            leave();
        }
    }

    private synchronized void leave() {
        if (isForChecks) {
            throw new IllegalStateException("the vault can't store a key while the checks lock its SQLite file. Keep "
                + "the keys of this test in another file");
        }
        if (!isRevoked) {
            revoke();
            operation.ask("leave");
        }
    }

    private static String fileOf(Connection sqlite) throws SQLException {
        try (Statement statement = sqlite.createStatement();
            ResultSet row = statement.executeQuery("SELECT file FROM pragma_database_list WHERE name = 'main'")) {
            row.next();
            return row.getString(1);
        }
    }

    void reject(Throwable error) {
        rejection = error;
    }

    /** The exception with which the database or {@code apply} has refused the decision's records, or null. */
    Throwable rejection() {
        return rejection;
    }
}

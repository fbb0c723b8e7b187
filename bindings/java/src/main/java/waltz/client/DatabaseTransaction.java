package waltz.client;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;

/** A connection borrowed for one database transaction. It is returned with the settings that it came with. */
final class DatabaseTransaction {
    private final Connection connection;
    private final Watchdog watchdog;
    private final Watchdog.Watch watch;
    /** The statement that restores the session's settings after the transaction, or null. */
    private String cleanup;
    private volatile boolean isAbandoned;
    /** Null until {@link #begin}. */
    private Boolean hadAutoCommit;
    /** Null unless the isolation level was changed. */
    private Integer hadIsolation;
    private boolean mayEndUnnoticed;
    private boolean mayBeJoined;
    private boolean isReleased;

    /** What a statement returned: the number of rows read or changed, and the first row if there is one. */
    record Result(long count, List<Object> firstRow) {
    }

    DatabaseTransaction(Connection connection, Watchdog watchdog, Watchdog.Watch watch) {
        this.connection = connection;
        this.watchdog = watchdog;
        this.watch = watch;
    }

    /** Makes a call that may block on this connection. */
    <T> T watched(Watchdog.Call<T> call) throws SQLException {
        return watchdog.call(call, watch, this::abandon);
    }

    /** Closes the connection under a call that is blocked on it. */
    void abandon() {
        isAbandoned = true;
        Watchdog.BACKGROUND.execute(() -> Drivers.abort(connection));
    }

    Connection connection() {
        return connection;
    }

    boolean isClosed() {
        try {
            return isAbandoned || connection.isClosed();
        } catch (SQLException unusable) {
            return true;
        }
    }

    /** Opens a transaction, or leaves the connection in autocommit mode. */
    void begin(boolean inTransaction, String dialect, String cleanupStatement) throws SQLException {
        cleanup = cleanupStatement;
        watched(() -> {
            configure(inTransaction, dialect);
            return null;
        });
    }

    void commit() throws SQLException {
        watched(() -> {
            connection.commit();
            return null;
        });
    }

    private void configure(boolean inTransaction, String dialect) throws SQLException {
        mayBeJoined = dialect.equals(MarksTable.POSTGRESQL);
        hadAutoCommit = connection.getAutoCommit();
        // Ends a transaction that the pool's own statements left open: the isolation level can't change inside it.
        connection.setAutoCommit(true);
        if (inTransaction) {
            // For the other dialects, the state machine sets the level through SQL.
            if (dialect.equals(MarksTable.OTHER)) {
                hadIsolation = connection.getTransactionIsolation();
                connection.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
            }
            connection.setAutoCommit(false);
            mayEndUnnoticed = dialect.equals(MarksTable.SQLITE);
        }
    }

    /**
     * Makes sure that later statements don't commit by themselves. SQLite rolls back after some errors, and its driver
     * neither notices that nor opens the next transaction. There, a savepoint opens a transaction unless one is open.
     */
    void keepOpen() throws SQLException {
        if (mayEndUnnoticed) {
            connection.setSavepoint();
        }
    }

    /** Executes the state machine's own statement. If it has joined several, the last one gives the result. */
    Result execute(String sql) throws SQLException {
        return watched(() -> lastResultOf(sql));
    }

    private Result lastResultOf(String sql) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            if (mayBeJoined) {
                // The text has no JDBC escapes. Searching for them would cost the driver a second pass and a copy.
                statement.setEscapeProcessing(false);
            }
            Result result = resultOf(statement, statement.execute(sql));
            while (mayBeJoined) {
                boolean hasRows = statement.getMoreResults();
                if (!hasRows && statement.getUpdateCount() < 0) {
                    break;
                }
                result = resultOf(statement, hasRows);
            }
            return result;
        }
    }

    private static Result resultOf(Statement statement, boolean hasRows) throws SQLException {
        if (!hasRows) {
            return new Result(Math.max(0, statement.getUpdateCount()), null);
        }
        try (ResultSet rows = statement.getResultSet()) {
            long count = 0;
            List<Object> firstRow = null;
            while (rows.next()) {
                firstRow = count++ == 0 ? valuesOf(rows) : firstRow;
            }
            return new Result(count, firstRow);
        }
    }

    /** Rolls back what is open and returns the connection. With {@code discard}, the pool evicts it instead. */
    void release(boolean discard) {
        if (isReleased) {
            return;
        }
        isReleased = true;
        try {
            watched(() -> {
                try (connection) {
                    boolean isReset = !discard && !isAbandoned && reset();
                    // The watchdog may have given up during the reset.
                    if (!isReset || isAbandoned) {
                        evict();
                    }
                }
                return null;
            });
        } catch (SQLException | RuntimeException error) {
            Threads.LOG.log(System.Logger.Level.DEBUG, "a database connection was broken when it was returned", error);
        }
    }

    private boolean reset() {
        try {
            if (!connection.getAutoCommit()) {
                rollBack();
            }
            if (cleanup != null) {
                lastResultOf(cleanup);
            }
            if (hadAutoCommit != null) {
                connection.setAutoCommit(hadAutoCommit);
            }
            if (hadIsolation != null) {
                connection.setTransactionIsolation(hadIsolation);
            }
            return true;
        } catch (SQLException | RuntimeException error) {
            Threads.LOG.log(System.Logger.Level.DEBUG, "a database connection can't be reset and is evicted", error);
            return false;
        }
    }

    private void rollBack() throws SQLException {
        try {
            connection.rollback();
        } catch (SQLException error) {
            if (!mayEndUnnoticed) {
                throw error;
            }
            // The driver's state matches the database's again only after a rollback that succeeds.
            keepOpen();
            connection.rollback();
        }
    }

    /**
     * JDBC has no call that evicts a connection, but a pool evicts one that it sees fail. So this closes the physical
     * connection and then uses it, which throws.
     */
    private void evict() throws SQLException {
        connection.abort(Runnable::run);
        connection.createStatement().close();
        // The driver ignores abort, as SQLite's does. The transaction must still end.
        reset();
    }

    private static List<Object> valuesOf(ResultSet row) throws SQLException {
        List<Object> values = new ArrayList<>();
        for (int column = 1; column <= row.getMetaData().getColumnCount(); column++) {
            Object value = row.getObject(column);
            values.add(value == null || value instanceof Number ? value : row.getString(column));
        }
        return values;
    }
}

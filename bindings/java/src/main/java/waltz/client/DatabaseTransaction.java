package waltz.client;

import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;

/** A connection of a data source within one transaction. It goes back as it came, and rolls back what is open. */
final class DatabaseTransaction implements AutoCloseable {
    private final Connection connection;
    private final boolean hadAutoCommit;
    private final Dialect dialect;
    /** Null unless it was changed. */
    private Integer hadIsolation;
    private boolean isClosed;

    /** Until {@link #begin}, each statement is a transaction of its own. */
    DatabaseTransaction(DataSource source) throws SQLException {
        connection = source.getConnection();
        try {
            hadAutoCommit = connection.getAutoCommit();
            dialect = Dialect.of(connection);
            connection.setAutoCommit(true);
        } catch (SQLException | RuntimeException error) {
            connection.close();
            throw error;
        }
    }

    Connection connection() {
        return connection;
    }

    Dialect dialect() {
        return dialect;
    }

    /** One that writes is serializable. One that reads sees one state. */
    void begin(boolean writes) throws SQLException {
        if (dialect == Dialect.MYSQL || dialect == Dialect.OTHER) {
            hadIsolation = connection.getTransactionIsolation();
            boolean hasSnapshots = !writes && dialect == Dialect.MYSQL;
            connection.setTransactionIsolation(
                hasSnapshots ? Connection.TRANSACTION_REPEATABLE_READ : Connection.TRANSACTION_SERIALIZABLE);
        }
        connection.setAutoCommit(false);
        // The table of marks is so small that PostgreSQL would read all of it to find a row, and partitions would
        // fail each other's transactions.
        if (dialect == Dialect.POSTGRESQL) {
            MarksTable.update(connection, "SET TRANSACTION ISOLATION LEVEL "
                + (writes ? "SERIALIZABLE; SET LOCAL enable_seqscan = off" : "REPEATABLE READ READ ONLY"));
        }
    }

    /** The mark was moved, and the application's statements follow. */
    void afterAdvance() throws SQLException {
        if (dialect == Dialect.POSTGRESQL) {
            MarksTable.update(connection, "SET LOCAL enable_seqscan TO DEFAULT");
        }
    }

    @Override
    public void close() throws SQLException {
        if (isClosed) {
            return;
        }
        isClosed = true;
        try (connection) {
            if (!connection.getAutoCommit()) {
                connection.rollback();
            }
            connection.setAutoCommit(hadAutoCommit);
            if (hadIsolation != null) {
                connection.setTransactionIsolation(hadIsolation);
            }
        }
    }
}

package waltz.client;

import java.lang.ref.Cleaner;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import javax.sql.DataSource;

/**
 * A marks table and its state machine in the native library, which holds all SQL and all rules. The machine needs the
 * database's dialect, so it is created when the first connection tells that.
 */
final class MarksTable {
    /** The dialect of databases that the state machine does not know. */
    static final String OTHER = "other";
    static final String POSTGRESQL = "postgresql";
    static final String SQLITE = "sqlite";
    /** It accepts several statements in one text, and sends them in one round trip. */
    private static final String JOINING_DRIVER = "PostgreSQL JDBC Driver";
    /** Callbacks and key stores are never closed, so their native objects are released when they are collected. */
    static final Cleaner CLEANER = Cleaner.create();

    final ConnectionSource connections;
    /** Null if there is none. */
    final TransactionFramework framework;
    private final String name;
    private final boolean createTable;
    private final Duration retryTimeout;
    private final String skip;
    private final List<String> skipImports;
    private final AtomicReference<Machine> machine = new AtomicReference<>();
    /**
     * Taken by operations on a database without a dialect, until one has succeeded. The first operation may create or
     * alter the table, which such a database need not do atomically: H2 can lose the rows to a concurrent change.
     */
    private final Lock firstUse = new ReentrantLock();
    private volatile boolean isPrepared;

    private record Machine(Handle handle, String dialect) {
    }

    MarksTable(DataSource dataSource, JdbcOptions options) {
        Native.LIBRARY.ask("check_marks_table", options.table);
        this.connections = new ConnectionSource(dataSource);
        this.framework = options.framework;
        this.name = options.table;
        this.createTable = options.createTable;
        this.retryTimeout = options.retryTimeout;
        this.skip = options.skip.name().toLowerCase(Locale.ROOT);
        this.skipImports = options.skipImports;
    }

    boolean knowsDialect() {
        return machine.get() != null;
    }

    /** The dialect must be known. */
    String dialect() {
        return machine.get().dialect();
    }

    /** Whether the state machine can tell a silent connection from a slow statement. */
    boolean isWatched() {
        return knowsDialect() && machine.get().handle().askNumber("is_watched") != 0;
    }

    static String dialectOf(Connection connection) throws SQLException {
        return switch (connection.getMetaData().getDatabaseProductName()) {
            case "PostgreSQL" -> POSTGRESQL;
            case "MySQL", "MariaDB" -> "mysql";
            case "SQLite" -> SQLITE;
            default -> OTHER;
        };
    }

    void learnDialect(Connection connection) throws SQLException {
        String dialect = dialectOf(connection);
        Handle handle = create(dialect, JOINING_DRIVER.equals(connection.getMetaData().getDriverName()));
        if (machine.compareAndSet(null, new Machine(handle, dialect))) {
            CLEANER.register(this, handle::release);
        } else {
            handle.release();
        }
    }

    /** Waits while another operation may be changing the table. If it returns true, call {@link #endFirstUse}. */
    boolean beginFirstUse() {
        if (isPrepared || !createTable || !dialect().equals(OTHER)) {
            return false;
        }
        firstUse.lock();
        return true;
    }

    void endFirstUse(boolean succeeded) {
        isPrepared |= succeeded;
        firstUse.unlock();
    }

    /** Starts an operation of the machine. The dialect must be known. */
    Handle start(Request request) {
        return (Handle) machine.get().handle().ask(request);
    }

    /** Starts an operation before the dialect is known. It is only good for retrying until there is a connection. */
    Handle startWithoutDialect(Request request) {
        Handle provisional = create(OTHER, false);
        try {
            return (Handle) provisional.ask(request);
        } finally {
            provisional.release();
        }
    }

    private Handle create(String dialect, boolean joins) {
        return (Handle) Native.LIBRARY.ask("marks", dialect, joins, name, false, createTable, retryTimeout, skip,
            skipImports);
    }
}

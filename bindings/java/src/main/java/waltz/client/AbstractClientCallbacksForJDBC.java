package waltz.client;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import javax.sql.DataSource;

/**
 * Callbacks that keep a SQL database up to date. Each transaction is applied once, however many instances of any
 * language share the database. Each step takes a connection, so the data source should be a pool.
 */
public abstract class AbstractClientCallbacksForJDBC implements WaltzClientCallbacks {
    /** Deadlocks and lost connections are tried again for so long before they are reported. */
    private static final Duration PATIENCE = Duration.ofSeconds(10);
    private static final long FIRST_PAUSE_NANOS = Duration.ofMillis(2).toNanos();
    private static final long LONGEST_PAUSE_NANOS = Duration.ofSeconds(1).toNanos();
    private static final int BYTES_AT_ONCE = 4 << 20;

    private final DataSource dataSource;
    private final MarksTable marks;
    private final Map<Integer, Position> positions = new ConcurrentHashMap<>();
    /** A subclass that has its own {@link #applyTransaction(Transaction)} gets every transaction there. */
    private final boolean appliesOneByOne;
    private volatile Dialect dialect = Dialect.OTHER;

    /** Keeps the marks in {@code waltz_marks}, as the other languages do. */
    public AbstractClientCallbacksForJDBC(DataSource dataSource) {
        this(dataSource, "waltz_marks");
    }

    /** The table is made when it is first needed. */
    public AbstractClientCallbacksForJDBC(DataSource dataSource, String clientHighWaterMarkTableName) {
        this.dataSource = dataSource;
        this.marks = new MarksTable(clientHighWaterMarkTableName);
        try {
            Class<?> owner = getClass().getMethod("applyTransaction", Transaction.class).getDeclaringClass();
            appliesOneByOne = owner != AbstractClientCallbacksForJDBC.class;
        } catch (NoSuchMethodException impossible) {
            throw new AssertionError(impossible);
        }
    }

    /**
     * Changes rows, in the serializable database transaction that moves the mark. It may be called again, so it must
     * do nothing else. The connection refuses {@code commit} and whatever else would end that transaction.
     */
    protected abstract void applyTransaction(Transaction transaction, Connection connection) throws SQLException;

    @Override
    public void applyTransaction(Transaction transaction) {
        applyTogether(List.of(transaction));
    }

    /** Hears of each failure to read a mark. That is tried again. */
    protected void onErrorGettingClientHighWaterMark(int attempts, SQLException exception) {
    }

    /**
     * A connection that reads one state of the database, until it is closed. The log judges the builder's transaction
     * by the mark of this state.
     */
    public Connection snapshot(TransactionBuilder builder) throws SQLException {
        return patiently(() -> {
            DatabaseTransaction reading = connect();
            try {
                reading.begin(false);
                int partition = builder.getPartitionId();
                builder.computedAt(stored(reading, partition, builder.getHighWaterMark()));
                return new GuardedConnection(reading.connection(), dialect, reading::close).lent();
            } catch (SQLException | RuntimeException error) {
                try (reading) {
                    throw error;
                }
            }
        });
    }

    @Override
    public long getClientHighWaterMark(int partitionId) {
        return storedPosition(partitionId).mark();
    }

    @Override
    public Position getPosition(int partitionId) {
        long mark = getClientHighWaterMark(partitionId);
        return new Position(mark, followed(partitionId));
    }

    @Override
    public void follow(int partitionId, String log, Position former) {
        unchecked("store the log of partition " + partitionId, () -> {
            try (DatabaseTransaction single = connect()) {
                marks.follow(single.connection(), partitionId, log, former);
                return null;
            }
        });
        String stored = storedPosition(partitionId).log();
        if (stored != null && !stored.equals(log)) {
            throw new OtherLogException("partition " + partitionId + " follows log " + stored + ", and not " + log);
        }
    }

    @Override
    public int applySome(List<Transaction> ready) {
        return appliesOneByOne ? WaltzClientCallbacks.super.applySome(ready) : applyTogether(ready);
    }

    private Position storedPosition(int partition) {
        AtomicInteger attempts = new AtomicInteger();
        Position position = unchecked("read the mark of partition " + partition, () -> {
            try (DatabaseTransaction single = connect()) {
                return marks.readOrInsert(single.connection(), partition);
            } catch (SQLException error) {
                onErrorGettingClientHighWaterMark(attempts.incrementAndGet(), error);
                throw error;
            }
        });
        positions.put(partition, position);
        return position;
    }

    private int applyTogether(List<Transaction> ready) {
        // Lazy data is loaded first: no lock of the database is held while the log is asked.
        int count = 0;
        for (long bytes = 0; count < ready.size() && bytes < BYTES_AT_ONCE; count++) {
            bytes += ready.get(count).getData().length;
        }
        while (true) {
            List<Transaction> some = ready.subList(0, count);
            AtomicInteger begun = new AtomicInteger();
            try {
                return unchecked("apply " + some.get(0), () -> attempt(some, begun));
            } catch (RuntimeException | Error error) {
                if (begun.get() < 2) {
                    throw error;
                }
                // What comes before the one that failed is applied without it.
                count = begun.get() - 1;
            }
        }
    }

    /** One database transaction: how many are applied now, by whichever instance. */
    private int attempt(List<Transaction> some, AtomicInteger begun) throws SQLException {
        begun.set(0);
        int partition = some.get(0).getPartitionId();
        long first = some.get(0).transactionId;
        long last = first + some.size() - 1;
        try (DatabaseTransaction writing = connect()) {
            Connection connection = writing.connection();
            writing.begin(true);
            if (!marks.advance(connection, partition, new Position(first - 1, followed(partition)), last)) {
                return (int) (Math.min(stored(writing, partition, first), last) - first + 1);
            }
            writing.afterAdvance();
            Savepoint witness = connection.setSavepoint();
            GuardedConnection guarded = new GuardedConnection(connection, dialect, () -> { });
            try {
                for (Transaction transaction : some) {
                    begun.incrementAndGet();
                    applyTransaction(transaction, guarded.lent());
                }
            } finally {
                guarded.end();
            }
            // This fails if the application has passed over an error that ended the transaction. Other databases may
            // not know the call.
            if (dialect != Dialect.OTHER) {
                connection.releaseSavepoint(witness);
            }
            connection.commit();
            return some.size();
        }
    }

    /** The partition's mark, which has to be of the log that is followed, and at least this far. */
    private long stored(DatabaseTransaction transaction, int partition, long least) throws SQLException {
        Position read = marks.read(transaction.connection(), partition);
        Position position = read == null ? Position.NOTHING : read;
        String followed = followed(partition);
        boolean isOtherLog = followed != null && position.log() != null && !followed.equals(position.log());
        if (position.mark() < least || isOtherLog) {
            throw new DatabaseWentBackException(
                "partition " + partition + " is at " + position + ", and was at " + new Position(least, followed));
        }
        return position.mark();
    }

    private String followed(int partition) {
        return positions.getOrDefault(partition, Position.NOTHING).log();
    }

    private DatabaseTransaction connect() throws SQLException {
        if (!marks.isReady()) {
            try (DatabaseTransaction single = new DatabaseTransaction(dataSource)) {
                dialect = single.dialect();
                if (dialect == Dialect.SQLITE) {
                    MarksTable.update(single.connection(), "PRAGMA journal_mode = WAL");
                }
                marks.migrate(single.connection());
            }
        }
        return new DatabaseTransaction(dataSource);
    }

    private <T> T unchecked(String action, Work<T> work) {
        try {
            return patiently(work);
        } catch (SQLException error) {
            throw new WaltzClientRuntimeException("can't " + action + ": " + error.getMessage(), error);
        }
    }

    private <T> T patiently(Work<T> work) throws SQLException {
        long began = System.nanoTime();
        // The second try comes at once: a lock that another instance held is free now.
        for (long pause = 0; true; pause = Math.min(LONGEST_PAUSE_NANOS, Math.max(FIRST_PAUSE_NANOS, 2 * pause))) {
            try {
                return work.run();
            } catch (SQLException error) {
                boolean isLate = System.nanoTime() - began >= PATIENCE.toNanos();
                if (isLate || !dialect.isTransient(error) || Thread.currentThread().isInterrupted()) {
                    throw error;
                }
            }
            LockSupport.parkNanos(ThreadLocalRandom.current().nextLong(pause / 2, pause + 1));
        }
    }

    private interface Work<T> {
        T run() throws SQLException;
    }

    /** The application has called something that would end or change the database transaction. */
    public static final class ForbiddenJdbcCallException extends SQLException {
        private static final long serialVersionUID = 1;

        /** The method, or the first word of the statement. */
        public final String methodName;

        ForbiddenJdbcCallException(String methodName) {
            super(methodName + " would end or change the database transaction, which Waltz does itself");
            this.methodName = methodName;
        }
    }
}

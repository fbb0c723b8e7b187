package waltz.client;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;

/**
 * Callbacks that keep a SQL database up to date. Each transaction is applied once, however many instances of any
 * language share the database.
 *
 * <p>Every batch and every snapshot borrows a connection, so the data source should be a pool. If threads wait for
 * the client while they hold a connection, give these callbacks a pool of their own: otherwise the waiting threads
 * can hold all connections, and nothing is applied until the pool times out.
 */
public abstract class AbstractClientCallbacksForJDBC implements WaltzClientCallbacks {
    private final MarksTable marks;
    private final List<String> readModelKinds;
    /** The position that was last read of each partition. */
    private final Map<Integer, Position> positions = new ConcurrentHashMap<>();
    /** A subclass that has its own {@link #applyTransaction(Transaction)} gets every transaction there. */
    private final boolean appliesOneByOne;
    /** False for a subclass that overrides where the mark comes from. */
    private final boolean readsMarkFromTable;

    /** Applies all transactions of applications, and stores the marks in the named table, as in WePay's API. */
    public AbstractClientCallbacksForJDBC(DataSource dataSource, String clientHighWaterMarkTableName) {
        this(dataSource, new JdbcOptions().events("*").table(clientHighWaterMarkTableName));
    }

    /** Takes all settings from the options, which must declare the events. Later changes to them have no effect. */
    public AbstractClientCallbacksForJDBC(DataSource dataSource, JdbcOptions options) {
        this(dataSource, options, null);
    }

    /**
     * Creates callbacks that pass their transactions to {@link ReadModel#apply}. A read model declares no events.
     *
     * @param model null for the callbacks of any other database
     */
    protected AbstractClientCallbacksForJDBC(DataSource dataSource, JdbcOptions options, ReadModel model) {
        readModelKinds = model == null ? List.of() : model.kinds();
        appliesOneByOne = overrides("applyTransaction", Transaction.class);
        readsMarkFromTable = !overrides("getClientHighWaterMark", int.class) && !overrides("getPosition", int.class);
        boolean hasTrials = Objects.requireNonNullElse(options.hasTrials, model == null && !hasBypassedOverrides());
        if (hasTrials) {
            requireNoBypassedOverrides("trials");
        }
        marks = new MarksTable(dataSource, options, eventsOf(options, model), hasTrials);
    }

    private static List<String> eventsOf(JdbcOptions options, ReadModel model) {
        if (model != null && !options.events.isEmpty()) {
            throw new IllegalArgumentException("a read model gets the changes of its entity types, so it declares no "
                + "events. Remove them from its options");
        } else if (model != null) {
            return model.events();
        } else if (options.events.isEmpty()) {
            throw new IllegalArgumentException("the callbacks declare no events. Name those that applyTransaction "
                + "handles, as in new JdbcOptions().events(\"ordered\", \"paid\"). Add \"(none)\" for transactions "
                + "without an event, or write \"*\" for all transactions");
        }
        return options.events;
    }

    /** Trials and checks call only the methods that take a connection. */
    final boolean hasBypassedOverrides() {
        return appliesOneByOne || !readsMarkFromTable || overrides("applySome", List.class);
    }

    final void requireNoBypassedOverrides(String feature) {
        if (hasBypassedOverrides()) {
            throw new IllegalArgumentException(getClass().getName() + " overrides applyTransaction(Transaction), "
                + "applySome, getClientHighWaterMark or getPosition, which " + feature + " would bypass. Move that "
                + "code to applyTransaction(Transaction, Connection), or turn " + feature + " off");
        }
    }

    private boolean overrides(String method, Class<?> parameter) {
        try {
            return getClass().getMethod(method, parameter).getDeclaringClass() != AbstractClientCallbacksForJDBC.class;
        } catch (NoSuchMethodException impossible) {
            throw new AssertionError(impossible);
        }
    }

    /**
     * Updates the database for one transaction, inside the serializable database transaction that advances the mark.
     * This method may be retried, so it must have no other side effects. The connection refuses {@code commit} and
     * anything else that would end the database transaction; savepoints are allowed. It is called only for the declared
     * {@linkplain JdbcOptions#events events}, erasures and repairs, so ids can have gaps.
     */
    protected abstract void applyTransaction(Transaction transaction, Connection connection) throws SQLException;

    @Override
    public void applyTransaction(Transaction transaction) {
        applyBatch(List.of(transaction));
    }

    /**
     * Applies two or more consecutive transactions at once, for example with one statement to save round trips. The
     * effect must equal that of {@link #applyTransaction(Transaction, Connection)} for each. If this returns false, as
     * it does by default, or throws, its changes are rolled back and the transactions are applied one by one.
     */
    protected boolean applyTogether(List<Transaction> transactions, Connection connection) throws SQLException {
        return false;
    }

    /** Called for each failed attempt to read a mark. The attempt is repeated. */
    protected void onErrorGettingClientHighWaterMark(int attempts, SQLException exception) {
    }

    /**
     * Returns a connection that reads a consistent snapshot until it is closed. The snapshot's mark is passed to the
     * builder, so changes that the snapshot lacks are checked for conflicts. Closing the connection throws
     * {@link StaleSnapshotException} if a migration has invalidated its reads. It is closed at the latest when the
     * decision or handler returns. A decision that executes a statement on it fails if it appends without a read lock,
     * a write lock or a condition.
     *
     * <p>With {@linkplain JdbcOptions#trials trials}, a decision gets the connection of its trial, which shows the
     * earlier decisions and refuses writes. A decision that also reads other state, such as a cache or another
     * connection, must report that with {@link TransactionBuilder#computedAt}.
     */
    public Connection snapshot(TransactionBuilder builder) throws SQLException {
        return Snapshots.of(builder).open(marks, builder);
    }

    @Override
    public long getClientHighWaterMark(int partitionId) {
        return readPosition(partitionId).mark();
    }

    @Override
    public Position getPosition(int partitionId) {
        // A subclass may override where the mark comes from.
        long mark = getClientHighWaterMark(partitionId);
        return new Position(mark, positions.getOrDefault(partitionId, Position.NOTHING).log());
    }

    @Override
    public void follow(int partitionId, String log, Position former) {
        if (!positions.containsKey(partitionId)) {
            // A subclass has read the mark by itself, so the partition may have no row yet.
            readPosition(partitionId);
        }
        List<?> fork = former == null ? null : Arrays.asList(former.mark(), former.log());
        run("store the log of partition " + partitionId, new MarksOperation(marks, "follow", partitionId, log, fork));
    }

    @Override
    public int applySome(List<Transaction> ready) {
        return appliesOneByOne ? WaltzClientCallbacks.super.applySome(ready) : applyBatch(ready);
    }

    /** Empty unless these are the callbacks of a read model. */
    final List<String> readModelKinds() {
        return readModelKinds;
    }

    final MarksTable marksTable() {
        return marks;
    }

    final void runTrial(int partition, Handle trial, Transaction.Source source) {
        run("try the decisions of partition " + partition, MarksOperation.ofTrial(marks, trial, source, this));
    }

    /** Reads the mark for the client, which checks that the database has not gone back. Null turns that check off. */
    final Long storedMark(int partition) {
        if (!readsMarkFromTable) {
            return null;
        }
        return (Long) run("read the mark of partition " + partition,
            new MarksOperation(marks, "stored_mark", partition));
    }

    /** Reads or records a fact about the database. It is called only if there is a stored mark. */
    final Object fact(Object request) {
        return run("access a fact about the database", new MarksOperation(marks, "fact", request));
    }

    private Position readPosition(int partition) {
        AtomicInteger attempts = new AtomicInteger();
        MarksOperation operation = new MarksOperation(marks, "position", partition)
            .onFailedAttempt(error -> onErrorGettingClientHighWaterMark(attempts.incrementAndGet(), error));
        List<?> stored = (List<?>) run("read the mark of partition " + partition, operation);
        Position position = new Position((Long) stored.get(0), (String) stored.get(1));
        positions.put(partition, position);
        return position;
    }

    private int applyBatch(List<Transaction> ready) {
        Transaction first = ready.get(0);
        MarksOperation operation = new MarksOperation(marks, "apply", first.getPartitionId(), first.transactionId,
            ready.stream().map(Transaction::getEvent).toList(),
            ready.stream().map(Transaction::groupContinues).toList(),
            ready.stream().map(Transaction::getImportId).toList());
        return ((Long) run("apply " + first, operation.applying(ready, this))).intValue();
    }

    private static Object run(String action, MarksOperation operation) {
        try (operation) {
            return operation.run();
        } catch (SQLException error) {
            throw new WaltzClientRuntimeException("can't " + action + ": " + Throwables.messageOf(error), error);
        }
    }

    /** The application has called something that would end or change the database transaction. */
    public static final class ForbiddenJdbcCallException extends SQLException {
        private static final long serialVersionUID = 1;

        /** The method, or the first word of the statement. */
        public final String methodName;

        ForbiddenJdbcCallException(String methodName) {
            this(methodName, methodName + " would end or change the database transaction, which Waltz does itself");
        }

        ForbiddenJdbcCallException(String methodName, String message) {
            super(message, GuardedConnection.INVALID_TRANSACTION_STATE);
            this.methodName = methodName;
        }
    }
}

package waltz.client;

import java.time.Duration;
import java.util.List;
import java.util.Objects;

/** The settings of {@link AbstractClientCallbacksForJDBC}. The methods change this object and return it. */
public final class JdbcOptions {
    String table = "waltz_marks";
    boolean createTable = true;
    Duration retryTimeout = Duration.ofSeconds(10);
    SkipRecords skip = SkipRecords.BOOKKEEPING;
    List<String> skipImports = List.of();
    List<String> skipTransactions = List.of();
    List<String> ownedTables = List.of();
    TransactionFramework framework;
    /** Null without trials. */
    String service;
    boolean independentPartitions;

    /** Starts from the defaults. */
    public JdbcOptions() {
    }

    /** Names the marks table. The default is {@code waltz_marks}, as in the other languages. */
    public JdbcOptions table(String name) {
        table = Objects.requireNonNull(name, "the name of the marks table");
        return this;
    }

    /** Whether the marks table is created or upgraded on first use (the default), or left to a migration tool. */
    public JdbcOptions createTable(boolean create) {
        createTable = create;
        return this;
    }

    /** How long deadlocks and lost connections are retried before they are reported. The default is 10 seconds. */
    public JdbcOptions retryTimeout(Duration timeout) {
        if (timeout.isNegative()) {
            throw new IllegalArgumentException("the retry timeout must not be negative, but is " + timeout);
        }
        retryTimeout = timeout;
        return this;
    }

    /** Which of Waltz's own records the application does not get. The default is the bookkeeping of workers. */
    public JdbcOptions skip(SkipRecords records) {
        skip = Objects.requireNonNull(records, "the records to skip");
        return this;
    }

    /**
     * Skips the transactions of these imports, because the database has their rows already. All instances that share
     * the database must have this option before an import begins. An empty database and a rebuild apply it anyway.
     */
    public JdbcOptions skipImports(String... ids) {
        skipImports = List.of(ids);
        return this;
    }

    /**
     * Names transactions that the application does not get, with the values that the reports of stalls show. The values
     * in the environment variable {@code WALTZ_SKIP_TRANSACTIONS} count too. Later decisions ignore a skipped
     * transaction, and every rebuild needs the same values.
     */
    public JdbcOptions skipTransactions(String... values) {
        skipTransactions = List.of(values);
        return this;
    }

    /**
     * Names the tables that belong to the log, such as {@code orders} or {@code sales.orders}. Comparisons and
     * {@link TestChecks} then read only these tables. Database roles or a {@link WriteGuard} can refuse other writes.
     */
    public JdbcOptions ownedTables(String... names) {
        ownedTables = List.of(names);
        return this;
    }

    /**
     * Tries each decision before it is appended: the decision and {@code applyTransaction} run in one database
     * transaction, which commits after the log does. If the database refuses a transaction, its caller gets that
     * exception, and nothing is appended. The decisions of a partition run one after another, so they must be short,
     * and can't submit, append or flush. Trials are off by default.
     *
     * @param serviceName the name of the service, which all of its instances and copies share
     */
    public JdbcOptions trials(String serviceName) {
        if (Objects.requireNonNull(serviceName, "the name of the service").matches("(?i)\\s*|true|false")) {
            throw new IllegalArgumentException("trials takes the name of the service, such as \"bank\", but got \""
                + serviceName + "\". To turn trials off, leave the option out");
        }
        service = serviceName;
        return this;
    }

    /**
     * Promises that no partition reads or writes a row that another one writes. On PostgreSQL, the {@link #trials} of
     * different partitions then run in parallel. By default they take turns. If the promise is broken, two partitions
     * can miss each other's rows without any error.
     */
    public JdbcOptions independentPartitions(boolean areIndependent) {
        independentPartitions = areIndependent;
        return this;
    }

    /** Lets a framework take part in every database transaction that moves a mark. */
    public JdbcOptions framework(TransactionFramework participant) {
        framework = Objects.requireNonNull(participant, "the framework");
        return this;
    }
}

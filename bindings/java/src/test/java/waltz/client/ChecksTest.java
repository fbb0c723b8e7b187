package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static waltz.client.OnDatabaseServer.execute;

import com.zaxxer.hikari.HikariDataSource;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.MethodSource;

/** The replay and lock checks with plain JDBC. */
@ParameterizedClass
@MethodSource("databases")
class ChecksTest extends OnCluster {
    private static final String BALANCE = "SELECT balance FROM account";

    @Parameter
    String driver;

    private final HikariDataSource pool = new HikariDataSource();
    private final JdbcOptions options = new JdbcOptions().events("paid").withoutTrials();
    private UnaryOperator<Draft> locking = draft -> draft.writeLock(ACCOUNT);
    private UnaryOperator<String> storedId = id -> id;
    private boolean hasWrongBatches;

    /** Each payment takes 60 from an account that starts with 130. */
    private final class Wallet extends AbstractClientCallbacksForJDBC {
        Wallet() {
            this(pool);
        }

        Wallet(DataSource source) {
            super(source, options);
        }

        @Override
        protected void applyTransaction(Transaction transaction, Connection rows) throws SQLException {
            String id = storedId.apply(transaction.getTransactionData(Serializer.UTF_8));
            execute(rows, "UPDATE account SET balance = balance - 60, last_payment = '" + id + "'");
        }

        @Override
        protected boolean applyTogether(List<Transaction> transactions, Connection rows) throws SQLException {
            if (hasWrongBatches) {
                applyTransaction(transactions.get(transactions.size() - 1), rows);
            }
            return hasWrongBatches;
        }

        boolean pay(TransactionBuilder builder) throws SQLException {
            boolean isCovered = Integer.parseInt(execute(snapshot(builder), BALANCE)) >= 60;
            if (isCovered) {
                builder.set(locking.apply(new Draft(UUID.randomUUID().toString()).event("paid")));
            }
            return isCovered;
        }
    }

    static Stream<String> databases() {
        return drivers(List.of("postgresql"), List.of("h2", "sqlite", "mariadb"));
    }

    @BeforeEach
    void createDatabase(@TempDir Path folder) throws SQLException {
        pool.setJdbcUrl(switch (driver) {
            case "h2" -> "jdbc:h2:mem:" + UUID.randomUUID();
            case "sqlite" -> "jdbc:sqlite:" + folder.resolve("wallet.db");
            default -> OnDatabaseServer.createDatabase(driver);
        });
        pool.setMaximumPoolSize(1);
        query("CREATE TABLE account (id INT PRIMARY KEY, balance INT, last_payment VARCHAR(40))");
        query("INSERT INTO account VALUES (7, 130, NULL)");
    }

    @AfterEach
    void closePool() {
        pool.close();
    }

    @Test
    void aCorrectServicePassesAndKeepsItsRows() throws SQLException {
        payTwice();
        assertEquals("10", query(BALANCE));
    }

    @Test
    void aMissingLockIsFoundAlthoughATrialHidesIt() {
        options.trials("wallet");
        locking = draft -> draft.readLock(UNRELATED);
        assertFinds("lock is missing", this::payTwice);
    }

    @Test
    void aRandomValueOfApplyIsFound() {
        storedId = id -> UUID.randomUUID().toString();
        assertFinds("random value", this::payTwice);
    }

    @Test
    void aWrongBatchHandlerIsFound() {
        hasWrongBatches = true;
        assertFinds("batch", this::payTwice);
    }

    @Test
    void theDecisionsOfAnotherInstanceAreChecked() {
        locking = draft -> draft.readLock(ACCOUNT);
        WaltzClientConfig config = cluster.config().withChecks(new TestChecks());
        Wallet wallet = new Wallet();
        try (WaltzClient first = new WaltzClient(wallet, config)) {
            first.submitAndWait(0, wallet::pay);
            assertFinds("wrong kind", new WaltzClient(new Wallet(), config)::close);
        }
    }

    /** On a database without a dialect, the first operation excludes all others, and the checks wait for those. */
    @Test
    void theChecksCanStartBeforeTheClientHasReadItsFirstMark() throws Exception {
        client.append(0, new Draft("1").event("paid")).join();
        AtomicBoolean isFirst = new AtomicBoolean(true);
        // The client returns its first connection after it has learned the dialect, and before its first operation.
        Wallet wallet = new Wallet(proxy(DataSource.class, (self, method, arguments) -> {
            Connection connection = pool.getConnection();
            return !isFirst.getAndSet(false) ? connection : proxy(Connection.class, (unused, call, values) -> {
                Object result = call.invoke(connection, values);
                Thread.sleep(call.getName().equals("close") ? 500 : 0);
                return result;
            });
        }));
        WaltzClientConfig config = cluster.config(Map.of(WaltzClientConfig.NUM_CONSUMER_THREADS, 1));
        try (WaltzClient service = new WaltzClient(wallet, config.withChecks(new TestChecks().locks(false)))) {
            until(wallet.marksTable()::knowsDialect);
        }
    }

    private static <T> T proxy(Class<T> type, InvocationHandler handler) {
        return type.cast(Proxy.newProxyInstance(ChecksTest.class.getClassLoader(), new Class<?>[] {type}, handler));
    }

    @Test
    void checksThatWouldSeeNothingFail() {
        WaltzClientConfig config = cluster.config().withChecks(new TestChecks());
        assertThrows(IllegalArgumentException.class, () -> new WaltzClient(new InMemoryCallbacks(), config));
        assertThrows(AssertionError.class, new WaltzClient(config)::close);
        assertThrows(AssertionError.class, config.checks()::run);
        assertThrows(AssertionError.class, new WaltzClient(new Wallet(), config)::close);
    }

    @Test
    void aMissingLockIsFoundByDefault() {
        locking = draft -> draft.readLock(UNRELATED);
        try (TestCluster usual = new TestCluster()) {
            assertFinds("lock is missing", () -> payTwice(usual.config()));
        }
    }

    @Test
    void aRandomValueIsFoundByDefault() {
        storedId = id -> UUID.randomUUID().toString();
        try (TestCluster usual = new TestCluster()) {
            assertFinds("random value", () -> payTwice(usual.config()));
        }
    }

    @Test
    void aClusterWithoutChecksFindsNothing() {
        storedId = id -> UUID.randomUUID().toString();
        payTwice(cluster.config());
    }

    @Test
    void theDefaultChecksAcceptARestartAnOutageAndCallbacksWithoutADatabase() throws SQLException {
        try (TestCluster usual = new TestCluster()) {
            new WaltzClient(new InMemoryCallbacks(), usual.config()).close();
            for (int start = 0; start < 2; start++) {
                Wallet wallet = new Wallet();
                try (WaltzClient service = new WaltzClient(wallet, usual.config())) {
                    assertTrue(service.submitAndWait(0, wallet::pay).value());
                }
            }
            try (WaltzClient service = new WaltzClient(new Wallet(), usual.config())) {
                service.flushTransactions();
                usual.stopNodes();
            }
        }
        assertEquals("10", query(BALANCE));
    }

    private void payTwice() {
        payTwice(cluster.config().withChecks(new TestChecks()));
    }

    private void payTwice(WaltzClientConfig config) {
        Wallet wallet = new Wallet();
        try (WaltzClient service = new WaltzClient(wallet, config)) {
            assertTrue(service.submitAndWait(0, wallet::pay).value());
            assertTrue(service.submit(0, wallet::pay).join().value());
        }
    }

    private String query(String sql) throws SQLException {
        try (Connection connection = pool.getConnection()) {
            return execute(connection, sql);
        }
    }

    private static void assertFinds(String mistake, Executable test) {
        String message = assertThrows(AssertionError.class, test).getMessage();
        assertTrue(message.contains(mistake), message);
    }
}

package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeFalse;
import static waltz.client.OnDatabaseServer.execute;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.MethodSource;

/** What a service gets without setting any option but its events. The data of each transaction is a statement. */
@ParameterizedClass
@MethodSource("databases")
class DefaultsTest extends OnCluster {
    private static final String BALANCE = "SELECT balance FROM account";
    private static final String DEPOSIT = "UPDATE account SET balance = balance + 100";
    private static final String OVERDRAW = "UPDATE account SET balance = -1";

    @Parameter
    String driver;

    private final HikariDataSource pool = new HikariDataSource();
    private final List<WaltzClient> services = new ArrayList<>();

    private final class Statements extends AbstractClientCallbacksForJDBC {
        Statements(JdbcOptions options) {
            super(pool, options);
        }

        Statements(String table) {
            super(pool, table);
        }

        @Override
        protected void applyTransaction(Transaction transaction, Connection rows) throws SQLException {
            execute(rows, transaction.getTransactionData(Serializer.UTF_8));
        }
    }

    static Stream<String> databases() {
        return drivers(List.of("sqlite", "mariadb"), List.of("h2", "postgresql"));
    }

    @BeforeEach
    void createDatabase(@TempDir Path folder) throws SQLException {
        pool.setJdbcUrl(switch (driver) {
            case "h2" -> "jdbc:h2:mem:" + UUID.randomUUID();
            case "sqlite" -> "jdbc:sqlite:" + folder.resolve("bank.db");
            default -> OnDatabaseServer.createDatabase(driver);
        });
        pool.setMaximumPoolSize(3);
        query("CREATE TABLE account (balance INT CHECK (balance >= 0))");
        query("INSERT INTO account VALUES (0)");
    }

    @AfterEach
    void closeServices() {
        services.forEach(WaltzClient::close);
        services.clear();
        pool.close();
    }

    @Test
    void aValueThatTheTableRefusesFailsOnlyItsOwnCall() throws SQLException {
        for (Statements callbacks : List.of(new Statements(declaring("paid")), new Statements("wepay_marks"))) {
            try (WaltzClient service = start(callbacks)) {
                long end = client.getHighWaterMark(0);
                failure(SQLException.class, service.submit(0, paying(OVERDRAW)));
                assertEquals(end + 1, service.submitAndWait(0, paying(DEPOSIT)).transactionId().orElseThrow());
            }
        }
        // Each marks table has applied the first deposit.
        assertEquals("300", query(BALANCE));
    }

    @Test
    void aDecisionThatHasReadNeedsALock() {
        for (JdbcOptions options : List.of(declaring("paid"), declaring("paid").withoutTrials())) {
            Statements callbacks = new Statements(options);
            try (WaltzClient service = start(callbacks)) {
                assertAppendsNothing("lock", () -> service.submitAndWait(0, builder -> {
                    execute(callbacks.snapshot(builder), BALANCE);
                    return paying(DEPOSIT).decide(builder);
                }));
                service.submitAndWait(0, builder -> {
                    callbacks.snapshot(builder);
                    return paying(DEPOSIT).decide(builder);
                });
            }
        }
    }

    @Test
    void applyGetsOnlyDeclaredEventsAndDecisionsAppendNoOthers() throws SQLException {
        assertThrows(IllegalArgumentException.class, () -> new Statements(new JdbcOptions()));
        WaltzClient service = start(declaring("paid"));
        Draft timer = new JobTimer("remind", "ada").after(Duration.ofHours(1), Serializer.UTF_8.serialize(DEPOSIT));
        client.append(0, new Draft(DEPOSIT).event("parked")).join();
        service.append(0, new Draft(DEPOSIT).event("paid").followedBy(timer)).join();
        assertEquals("100", query(BALANCE));
        assertAppendsNothing("payed", () -> service.submitAndWait(0, builder -> {
            builder.set(new Draft(DEPOSIT).event("payed"));
            return null;
        }));
    }

    @Test
    void decryptingNeedsADeclarationOfErasures() throws SQLException {
        SqlKeyStore keys = new SqlKeyStore(pool);
        String encrypted = client.vault(keys).encrypt("ada", new byte[] {7});
        Vault refusing = start(declaring("paid")).vault(keys);
        assertAppendsNothing(Vault.ERASED, () -> refusing.decrypt(encrypted));
        assertEquals(7, start(declaring("paid", Vault.ERASED)).vault(keys).decrypt(encrypted).orElseThrow()[0]);
    }

    @Test
    void aTrialFailsIfApplyWritesAnUndeclaredTable() throws SQLException {
        query("CREATE TABLE audit (entry INT)");
        WaltzClient service = start(declaring("paid").ownedTables("account"));
        assertAppendsNothing("audit", () -> service.submitAndWait(0, paying("INSERT INTO audit VALUES (1)")));
        service.append(0, new Draft("INSERT INTO audit VALUES (2)").event("paid")).join();
        assertEquals("2", query("SELECT entry FROM audit"));
    }

    @Test
    void aTrialFailsIfApplyInsertsAGeneratedKeyThatIsNotListed() throws SQLException {
        assumeFalse(driver.equals("h2"), "Waltz can't read the catalog of a database without a dialect");
        query("CREATE TABLE customer (id " + (driver.equals("sqlite") ? "INTEGER" : "SERIAL") + " PRIMARY KEY, n INT)");
        Decision<Void> insert = paying("INSERT INTO customer (n) VALUES (1)");
        WaltzClient service = start(declaring("paid"));
        assertAppendsNothing("customer.id", () -> service.submitAndWait(0, insert));
        start(declaring("paid").generatedColumns("customer.id")).submitAndWait(0, insert);
    }

    @Test
    void aPausedServiceHoldsBackTrimming(@TempDir Path folder) throws Exception {
        try (RealNode node = new RealNode(folder); WaltzClient other = RealNode.connect(node.address)) {
            WaltzClientConfig config = new WaltzClientConfig(Map.of("client.server", node.address));
            try (WaltzClient service = new WaltzClient(new Statements(declaring("paid")), config)) {
                service.submitAndWait(0, paying(DEPOSIT));
            }
            long id = other.append(0, new Draft(DEPOSIT).event("paid")).join();
            String refusal = assertThrows(AssertionError.class, () -> node.trim(id)).getMessage();
            assertTrue(refusal.contains("database."), refusal);
        }
    }

    private static JdbcOptions declaring(String... events) {
        return new JdbcOptions().events(events);
    }

    private static Decision<Void> paying(String statement) {
        return builder -> {
            builder.set(new Draft(statement).event("paid"));
            return null;
        };
    }

    private WaltzClient start(JdbcOptions options) {
        return start(new Statements(options));
    }

    private WaltzClient start(Statements callbacks) {
        WaltzClient service = new WaltzClient(callbacks, cluster.config());
        services.add(service);
        service.flushTransactions();
        return service;
    }

    private void assertAppendsNothing(String reason, Executable call) {
        long end = client.getHighWaterMark(0);
        String message = assertThrows(RuntimeException.class, call).getMessage();
        assertTrue(message.contains(reason), message);
        assertEquals(end, client.getHighWaterMark(0));
    }

    private String query(String sql) throws SQLException {
        try (Connection connection = pool.getConnection()) {
            return execute(connection, sql);
        }
    }
}

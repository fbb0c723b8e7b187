package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static waltz.client.OnDatabaseServer.execute;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A read model equals its entities. */
class ReadModelTest extends OnCluster {
    private static final Duration PATIENCE = Duration.ofMinutes(2);
    private static final ReadModel JOURNAL = ReadModel.of(new Sums("account"), ReadModelTest::note);

    @TempDir
    Path folder;
    private final List<HikariDataSource> pools = new ArrayList<>();

    /** Its serializer accepts any text, but the entity accepts only numbers. */
    private record Sums(String kind) implements EntityType<Long, String> {
        @Override
        public Long initial() {
            return 0L;
        }

        @Override
        public Long apply(Long sum, String change) {
            return sum + Long.parseLong(change);
        }

        @Override
        public Long copy(Long sum) {
            return sum;
        }

        @Override
        public Serializer<String> changes() {
            return Serializer.UTF_8;
        }
    }

    /** Unlike the entity, it accepts a fraction. */
    private static void note(String key, String change, Connection rows) throws SQLException {
        execute(rows, "UPDATE journal SET entries = CONCAT(entries, ' " + key + Math.round(Double.parseDouble(change))
            + "')");
    }

    private HikariDataSource newDatabase(String driver) throws SQLException {
        HikariDataSource pool = new HikariDataSource();
        pools.add(pool);
        pool.setJdbcUrl(switch (driver) {
            case "h2" -> "jdbc:h2:mem:" + UUID.randomUUID();
            case "sqlite" -> "jdbc:sqlite:" + folder.resolve(UUID.randomUUID() + ".db");
            default -> OnDatabaseServer.createDatabase(driver);
        });
        pool.setMaximumPoolSize(2);
        query(pool, "CREATE TABLE journal (id INT PRIMARY KEY, entries VARCHAR(100))");
        query(pool, "INSERT INTO journal VALUES (1, 'has')");
        return pool;
    }

    private static String query(HikariDataSource pool, String sql) throws SQLException {
        try (Connection connection = pool.getConnection()) {
            return execute(connection, sql);
        }
    }

    private static String journal(HikariDataSource pool) throws SQLException {
        return query(pool, "SELECT entries FROM journal");
    }

    private String rebuilt(ReadModel model) throws SQLException {
        HikariDataSource pool = newDatabase("h2");
        try (WaltzClient copy = new WaltzClient(model.callbacks(pool), cluster.config())) {
            copy.flushTransactions();
        }
        return journal(pool);
    }

    private static void book(Entities<Long, String> entities, String key, String amount) {
        entities.decide(key, sum -> Changes.of(List.of(amount), null));
    }

    private long appendAsOtherProgram(int partition, String change) {
        Draft draft = new Draft(change).appendLock(new PartitionLocalLock("account", "a")).label("key.0", "a");
        return client.append(partition, draft).join();
    }

    @AfterEach
    void closePools() {
        pools.forEach(HikariDataSource::close);
    }

    @ParameterizedTest
    @ValueSource(strings = {"h2", "sqlite", "postgresql", "mariadb"})
    void aRepairFreesTheReadModelAndARebuiltOne(String driver) throws Exception {
        HikariDataSource pool = newDatabase(driver);
        WaltzClientConfig config = cluster.config().withChecks(new TestChecks());
        try (WaltzClient service = new WaltzClient(JOURNAL.callbacks(pool), config)) {
            Entities<Long, String> accounts = service.entities(new Sums("account"), 1);
            book(accounts, "a", "100");
            long id = appendAsOtherProgram(0, "{cents: 20}");
            appendAsOtherProgram(0, "3");
            until(() -> !service.getStandstills().isEmpty());
            book(accounts, "b", "5");
            assertThrows(ClientTimeoutException.class, () -> accounts.awaitApplied("b", Duration.ofMillis(200)));

            accounts.repair("a", id, List.of("20"), "a typo");
            accounts.awaitApplied("a", PATIENCE);
            assertEquals(123, accounts.read("a"));
            assertEquals("has a100 a20 a3 b5", journal(pool));
        }
        assertEquals("has a100 a20 a3 b5", rebuilt(JOURNAL));
    }

    @Test
    void aReadModelStopsAtTheRepairOfAChangeThatItHasApplied() throws Exception {
        HikariDataSource pool = newDatabase("h2");
        try (WaltzClient service = new WaltzClient(JOURNAL.callbacks(pool), cluster.config())) {
            Entities<Long, String> accounts = service.entities(new Sums("account"), 1);
            long id = appendAsOtherProgram(0, "0.2");
            accounts.awaitApplied("a", PATIENCE);
            accounts.repair("a", id, List.of("20"), "in cents");
            until(() -> service.getStandstills().getOrDefault(0, "").contains("Rebuild the read model"));
        }
        assertEquals("has a0", journal(pool));
        assertEquals("has a20", rebuilt(JOURNAL));
    }

    @Test
    void batchesOfSeveralTypesKeepTheirOrder() throws Exception {
        Entities<Long, String> accounts = client.entities(new Sums("account"), 1);
        book(accounts, "a", "1");
        client.entities(new Sums("card"), 1).decide("c", sum -> Changes.of(List.of("2", "3"), null));
        book(accounts, "a", "4");
        ReadModel cards =
            ReadModel.ofBatches(new Sums("card"), (changes, rows) -> note("batch", "" + changes.size(), rows));
        assertEquals("has a1 batch2 a4", rebuilt(JOURNAL.and(cards)));
        assertThrows(IllegalArgumentException.class, () -> accounts.awaitApplied("a", PATIENCE));
    }

    @Test
    void aChangeInTheWrongPartitionIsLeftOut() throws Exception {
        Entities<Long, String> accounts = client.entities(new Sums("account"), 2);
        book(accounts, "a", "1");
        appendAsOtherProgram(1 - accounts.partition("a"), "2");
        assertEquals("has a1", rebuilt(JOURNAL));
    }

    @Test
    void theExampleShowsEachDecision() throws Exception {
        try (RealNode node = new RealNode(folder)) {
            run(node, System.getenv("WALTZ_TEST_PROGRAM"), "admin", "log", "create", "accounts");
            String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
            String example = Path.of("../../examples/accounts/Accounts.java").toAbsolutePath().toString();
            String classPath = System.getProperty("java.class.path");
            assertEquals("ada 100\n", run(node, java, "-cp", classPath, example, "ada", "100"));
        }
    }

    private String run(RealNode node, String... command) throws Exception {
        ProcessBuilder builder = new ProcessBuilder(command).directory(folder.toFile());
        builder.environment().put("WALTZ_SERVER", node.address);
        Process process = builder.redirectError(ProcessBuilder.Redirect.INHERIT).start();
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        assertEquals(0, process.waitFor(), output);
        return output;
    }
}

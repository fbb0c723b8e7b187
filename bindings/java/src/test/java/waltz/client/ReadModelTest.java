package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static waltz.client.OnDatabaseServer.execute;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A read model equals its entities. */
class ReadModelTest extends OnCluster {
    private static final Duration PATIENCE = Duration.ofMinutes(2);
    private static final ReadModel JOURNAL = ReadModel.of(new Sums("account"), ReadModelTest::note);
    private static final Match CHANGES = new Match(List.of("account"), List.of());

    @TempDir
    Path folder;
    private final List<HikariDataSource> pools = new ArrayList<>();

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
        Draft draft = new Draft(change).appendLock(new PartitionLocalLock("account", "a"))
            .event("account").label("key.0", "a");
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
    void erasuresAndOriginsArriveInTheOrderOfTheLog() throws Exception {
        SqlKeyStore keys = new SqlKeyStore(newDatabase("sqlite"));
        List<Object> calls = new CopyOnWriteArrayList<>();
        ReadModel readModel = ReadModel.of(new Sums("account"), (key, change, origin, connection) -> calls.add(origin))
            .onErasure((person, connection) -> calls.add(person));
        try (TestCluster single = new TestCluster(1, 1).withoutChecks();
            WaltzClient writer = new WaltzClient(JOURNAL.callbacks(newDatabase("h2")), single.config())) {
            Entities<Long, String> accounts = writer.entities(new Sums("account"), 1);
            Vault vault = writer.vault(keys);
            String encrypted = vault.encrypt("bob", Serializer.UTF_8.serialize("secret"));
            book(accounts, "a", "1");
            vault.erase("ada");
            book(accounts, "a", "2");
            Exception refusal = assertThrows(IllegalArgumentException.class, () -> vault.decrypt(encrypted));
            assertTrue(refusal.getMessage().contains("onErasure"), refusal.getMessage());

            try (WaltzClient service = new WaltzClient(readModel.callbacks(newDatabase("h2")), single.config())) {
                service.flushTransactions();
                assertTrue(service.vault(keys).decrypt(encrypted).isPresent());
            }
            List<ChangeOrigin> origins = writer.history(0, -1, CHANGES).transactions().stream()
                .map(it -> new ChangeOrigin(0, it.transactionId, it.getTime())).toList();
            assertEquals(List.of(origins.get(0), "ada", origins.get(1)), calls);
        }
    }

    @Test
    void aChangeThatOverflowsAColumnCanBeSkippedOrRepaired() throws Exception {
        HikariDataSource pool = newDatabase("h2");
        String longKey = "k".repeat(100);
        try (WaltzClient service = new WaltzClient(JOURNAL.callbacks(pool), cluster.config())) {
            Entities<Long, String> accounts = service.entities(new Sums("account"), 1);
            accounts.decideTogether(List.of("a", longKey),
                sums -> new Changes<>(List.of(List.of("1"), List.of("2")), null));
            long id = client.history(0, -1, CHANGES).transactions().get(0).transactionId;
            until(() -> service.getStandstills().getOrDefault(0, "").contains("change 1 of transaction " + id));

            HikariDataSource skipping = newDatabase("h2");
            String log = query(pool, "SELECT log_id FROM waltz_marks WHERE partition_id = 0");
            JdbcOptions options = new JdbcOptions().skipTransactions("0/" + id + "/1@" + log);
            try (WaltzClient other = new WaltzClient(JOURNAL.callbacks(skipping, options), cluster.config())) {
                other.flushTransactions();
            }
            assertEquals("has a1", journal(skipping));

            accounts.repair(longKey, id, List.of(), "a mistyped key");
            accounts.awaitApplied("a", PATIENCE);
            assertEquals("has a1", journal(pool));
        }
    }
}

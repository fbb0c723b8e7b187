package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.net.URI;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.ValueSource;

/** Callbacks on SQLite, and on the servers that the variables WALTZ_TEST_POSTGRES and …_MARIADB name. */
@ParameterizedClass
@ValueSource(strings = {"SQLITE", "POSTGRES", "MARIADB"})
class DatabaseTest extends OnCluster {
    @Parameter
    String kind;
    @TempDir
    Path folder;

    private final HikariDataSource pool = new HikariDataSource();
    private final List<String> errors = new CopyOnWriteArrayList<>();

    private interface Use {
        void with(Connection connection) throws SQLException;
    }

    private class Noting extends AbstractClientCallbacksForJDBC {
        private final Use afterThird;

        Noting(Use afterThird) {
            super(pool, "marks");
            this.afterThird = afterThird;
        }

        Noting() {
            this(Connection::close);
        }

        @Override
        protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
            String values = transaction.getPartitionId() + ", " + transaction.getTransactionData(Serializer.UTF_8);
            MarksTable.update(connection, "INSERT INTO applied VALUES (" + values + ")");
            if (transaction.transactionId == 2) {
                afterThird.with(connection);
            }
        }

        @Override
        public void uncaughtException(int partitionId, long transactionId, Throwable exception) {
            errors.add(transactionId + " " + exception);
        }

        void count(WaltzClient service, int partition) {
            service.submit(partition, builder -> {
                try (Connection rows = snapshot(builder)) {
                    String seen = column(rows, "SELECT COUNT(*) FROM applied WHERE part = " + partition).get(0);
                    builder.set(new Draft(seen).writeLock(ACCOUNT));
                    return null;
                }
            }).join();
        }
    }

    @BeforeEach
    void makeDatabase() throws SQLException {
        String named = System.getenv("WALTZ_TEST_" + kind);
        assumeTrue(kind.equals("SQLITE") || named != null, "no server is named");
        String url = "jdbc:sqlite:" + folder.resolve("test.db");
        if (named != null) {
            URI server = URI.create(named);
            String name = "test_" + UUID.randomUUID().toString().replace("-", "");
            url = "jdbc:" + (kind.equals("POSTGRES") ? "postgresql" : "mariadb") + "://127.0.0.1:" + server.getPort()
                + "/%s?user=" + server.getUserInfo();
            try (Connection first = DriverManager.getConnection(url.formatted(server.getPath().substring(1)))) {
                MarksTable.update(first, "CREATE DATABASE " + name);
            }
            url = url.formatted(name);
        }
        pool.setJdbcUrl(url);
        execute("CREATE TABLE applied (part INTEGER, seen INTEGER)");
    }

    @AfterEach
    void closePool() {
        pool.close();
    }

    private List<String> execute(String sql) throws SQLException {
        try (Connection connection = pool.getConnection()) {
            return column(connection, sql);
        }
    }

    private static List<String> column(Connection connection, String sql) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            List<String> values = new ArrayList<>();
            for (ResultSet row = statement.execute(sql) ? statement.getResultSet() : null; row != null && row.next();) {
                values.add(row.getString(1));
            }
            return values;
        }
    }

    private String applied(int partition) throws SQLException {
        return String.join("", execute("SELECT seen FROM applied WHERE part = " + partition + " ORDER BY seen"));
    }

    private void catchUp(WaltzClientCallbacks callbacks) {
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config())) {
            service.flushTransactions();
        }
    }

    @Test
    void instancesThatShareADatabaseApplyEachTransactionOnce() throws SQLException {
        Runnable serve = () -> {
            Noting noting = new Noting();
            try (WaltzClient service = new WaltzClient(noting, cluster.config())) {
                IntStream.range(0, 40).forEach(number -> noting.count(service, number % 4));
            }
        };
        IntStream.range(0, 3).mapToObj(one -> CompletableFuture.runAsync(serve, work -> new Thread(work).start()))
            .toList().forEach(CompletableFuture::join);
        String counts = String.join("", IntStream.range(0, 30).mapToObj(String::valueOf).toList());
        for (int partition = 0; partition < 4; partition++) {
            assertEquals(counts, applied(partition));
        }
        assertEquals(List.of("46", "46", "46", "46"), execute("SELECT next_id + LENGTH(log_id) FROM marks"));
        assertEquals(List.of(), errors);
    }

    @Test
    void whatWouldEndTheTransactionIsRefusedAndAllBeforeItIsApplied() throws Exception {
        List.of("0", "1", "2", "3").forEach(text -> append(0, text));
        List<Use> wrong = List.of(Connection::commit, Connection::rollback, it -> it.setAutoCommit(true),
            it -> it.unwrap(Connection.class), it -> it.createStatement().getConnection().commit(),
            it -> it.getMetaData().getConnection().commit(),
            it -> it.prepareStatement("/* now */ COMMIT"), it -> it.createStatement().execute("SELECT * FROM missing"));
        for (Use use : wrong) {
            errors.clear();
            try (WaltzClient service = new WaltzClient(new Noting(use), cluster.config())) {
                until(() -> !errors.isEmpty() || service.getApplied(0).orElse(0) > 1);
            }
            assertEquals("01", applied(0));
            assertTrue(errors.get(0).startsWith("2 "), errors.get(0));
        }
        catchUp(new Noting());
        assertEquals("0123", applied(0));
    }

    @Test
    void anErrorThatIsPassedOverSkipsNoTransaction() throws Exception {
        List.of("0", "1", "2").forEach(text -> append(0, text));
        Use careless = it -> assertThrows(SQLException.class, () -> column(it, "SELECT * FROM missing"));
        try (WaltzClient service = new WaltzClient(new Noting(careless), cluster.config())) {
            until(() -> !errors.isEmpty() || service.getApplied(0).orElse(0) == 2);
        }
        // PostgreSQL ends the transaction, and the others go on with it.
        assertEquals(errors.isEmpty() ? "012" : "01", applied(0));
    }

    @Test
    void aDatabaseThatWentBackIsBroughtUpToDateBeforeADecision() throws SQLException {
        Noting noting = new Noting();
        try (WaltzClient service = new WaltzClient(noting, cluster.config())) {
            IntStream.range(0, 3).forEach(number -> noting.count(service, 0));
            execute("DELETE FROM applied WHERE seen > 0");
            execute("UPDATE marks SET next_id = 1 WHERE partition_id = 0");
            noting.count(service, 0);
        }
        assertEquals("0123", applied(0));
    }

    @Test
    void tablesOfWePayAndOfTheFirstReleaseGoOn() throws SQLException {
        List.of("0", "1").forEach(text -> append(0, text));
        for (String column : List.of("HIGH_WATER_MARK", "next_id")) {
            int first = column.equals("next_id") ? 1 : 0;
            execute("CREATE TABLE marks (PARTITION_ID INTEGER PRIMARY KEY, " + column + " BIGINT NOT NULL)");
            execute("INSERT INTO marks VALUES (0, " + first + ")");
            catchUp(new Noting());
            assertEquals("1", applied(0));
            assertEquals(IntStream.of(1, -1, -1, -1).mapToObj(mark -> String.valueOf(mark + first)).toList(),
                execute("SELECT " + column + " FROM marks ORDER BY partition_id"));
            execute("DROP TABLE marks");
            execute("DELETE FROM applied");
            pool.getHikariPoolMXBean().softEvictConnections();
        }
    }

    @Test
    void aLogThatWasRecoveredIsFollowedOnlyUpToItsFork() throws SQLException {
        String former = "00000000000000aa";
        String forked = "f0000000000000bb";
        Noting noting = new Noting();
        noting.getPosition(0);
        noting.follow(0, former, null);
        execute("UPDATE marks SET next_id = 5");
        assertThrows(OtherLogException.class, () -> noting.follow(0, forked, null));
        assertThrows(OtherLogException.class, () -> noting.follow(0, forked, new Position(3, former)));
        noting.follow(0, forked, new Position(4, former));
        assertEquals(new Position(4, forked), noting.getPosition(0));
    }

    @Test
    void aSubclassThatWrapsEachTransactionGetsAllOfThem() throws SQLException {
        List.of("0", "1", "2").forEach(text -> append(0, text));
        List<Long> wrapped = new CopyOnWriteArrayList<>();
        catchUp(new Noting() {
            @Override
            public void applyTransaction(Transaction transaction) {
                super.applyTransaction(transaction);
                wrapped.add(transaction.transactionId);
            }
        });
        assertEquals(List.of(List.of(0L, 1L, 2L), "012"), List.of(wrapped, applied(0)));
    }
}

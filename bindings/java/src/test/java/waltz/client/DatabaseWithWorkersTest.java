package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** Callbacks on SQLite, on a log that has workers. */
class DatabaseWithWorkersTest extends OnCluster {
    private static final String APPLIED = "SELECT id FROM applied ORDER BY id";

    @TempDir
    Path folder;

    private final HikariDataSource pool = new HikariDataSource();

    private final class Ids extends AbstractClientCallbacksForJDBC {
        Ids(JdbcOptions options) {
            super(pool, options);
        }

        @Override
        protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
            try (Statement statement = connection.createStatement()) {
                statement.execute("INSERT INTO applied VALUES (" + transaction.transactionId + ")");
            }
        }
    }

    @BeforeEach
    void makeDatabase() throws SQLException {
        pool.setJdbcUrl("jdbc:sqlite:" + folder.resolve("test.db"));
        commit("CREATE TABLE applied (id INTEGER PRIMARY KEY)");
    }

    @AfterEach
    void closePool() {
        pool.close();
    }

    @ParameterizedTest
    @CsvSource({"charged (none), '[1, 4]'", "*, '[1, 4]'", "waltz-erased (none):ignored, [3]"})
    void theMarkAdvancesOverUndeclaredEventsAndOwnRecords(String events, String ids) throws Exception {
        client.append(0, event("waltz-jobs").followedBy(event("charged")).followedBy(event("waltz-timer"))).join();
        Stream.of(Vault.ERASED, null, "waltz-checkpoint")
            .forEach(name -> client.append(0, name == null ? new Draft("") : event(name)).join());
        Ids callbacks = new Ids(new JdbcOptions().events(events.split(" ")));
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config())) {
            until(() -> callbacks.getClientHighWaterMark(0) == 5);
            assertEquals(ids, numbers(APPLIED).toString());
        }
    }

    @ParameterizedTest
    @CsvSource({"false", "true"})
    void theLastMemberThatTheApplicationGetsEndsItsGroup(boolean together) {
        client.append(0, event("charged").followedBy(event("shipped")).followedBy(event("waltz-jobs"))).join();
        List<String> seen = new CopyOnWriteArrayList<>();
        WaltzClientCallbacks callbacks = new AbstractClientCallbacksForJDBC(pool, untried()) {
            @Override
            protected void applyTransaction(Transaction transaction, Connection connection) {
                seen.add(transaction.getEvent() + " " + transaction.groupContinues());
            }

            @Override
            protected boolean applyTogether(List<Transaction> transactions, Connection connection) {
                transactions.stream().filter(one -> together).forEach(one -> applyTransaction(one, connection));
                return together;
            }
        };
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config())) {
            service.flushTransactions();
        }
        assertEquals(List.of("charged true", "shipped false"), seen);
    }

    @Test
    void onlyTheNamedImportIsSkipped() throws Exception {
        client.importRows(new ImportOptions("old"), List.of(new ImportRow("a", 0, event("ordered"))).iterator());
        client.append(0, event("ordered")).join();
        client.importRows(new ImportOptions("other"), List.of(new ImportRow("a", 0, event("ordered"))).iterator());
        client.importRows(new ImportOptions("old"), List.of(new ImportRow("b", 0, event("ordered"))).iterator());
        commit("INSERT INTO applied VALUES (-1)");
        Ids callbacks = new Ids(untried().skipImports("old:confirmed"));
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config())) {
            until(() -> callbacks.getClientHighWaterMark(0) == 3);
            assertEquals(List.of(-1L, 1L, 2L), numbers(APPLIED));
        }
    }

    @Test
    void onlyTheNamedTransactionIsSkipped() throws Exception {
        try (WaltzClient service = new WaltzClient(new Ids(untried()), cluster.config())) {
            service.flushTransactions();
        }
        Stream.of("a", "b", "c").forEach(name -> client.append(0, event(name)).join());
        String log;
        try (Connection connection = pool.getConnection(); Statement statement = connection.createStatement();
            ResultSet row = statement.executeQuery("SELECT log_id FROM waltz_marks WHERE partition_id = 0")) {
            assertTrue(row.next());
            log = row.getString(1);
        }
        Ids callbacks = new Ids(untried().skipTransactions("0/1@" + log));
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config())) {
            service.flushTransactions();
            assertEquals(List.of(0L, 2L), numbers(APPLIED));
        }
    }

    @Test
    void transactionsTellTheirKind() {
        List<Transaction> all = Stream.of("waltz-lessons-booked", "waltz-jobs", "waltz-message", Vault.ERASED)
            .map(name -> Transaction.of(0, 0, event(name))).toList();
        assertEquals(List.of(EventKind.values()), all.stream().map(Transaction::getEventKind).toList());
        assertEquals(List.of(false, true, false, false), all.stream().map(Transaction::isBookkeeping).toList());
    }

    private static Draft event(String name) {
        return new Draft("").event(name);
    }

    private void commit(String... statements) throws SQLException {
        try (Connection connection = pool.getConnection(); Statement statement = connection.createStatement()) {
            connection.setAutoCommit(false);
            for (String sql : statements) {
                statement.execute(sql);
            }
            connection.commit();
        }
    }

    private List<Long> numbers(String query) throws SQLException {
        try (Connection connection = pool.getConnection(); Statement statement = connection.createStatement();
            ResultSet rows = statement.executeQuery(query)) {
            List<Long> numbers = new ArrayList<>();
            while (rows.next()) {
                numbers.add(rows.getLong(1));
            }
            return numbers;
        }
    }
}

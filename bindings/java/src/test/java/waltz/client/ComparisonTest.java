package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Compares the copy of a rebuild with the serving database, with each driver. */
class ComparisonTest extends OnCluster {
    @TempDir
    Path folder;

    private HikariDataSource database(String driver, String name) throws SQLException {
        HikariDataSource pool = new HikariDataSource();
        pool.setMaximumPoolSize(2);
        boolean isEmbedded = List.of("sqlite", "h2:mem").contains(driver);
        pool.setJdbcUrl(isEmbedded ? "jdbc:" + driver + ":" + folder.resolve(name)
            : OnDatabaseServer.createDatabase(driver));
        execute(pool, "CREATE TABLE wallet (id VARCHAR(20) PRIMARY KEY, balance INTEGER)");
        return pool;
    }

    private static void execute(HikariDataSource pool, String sql) throws SQLException {
        try (Connection connection = pool.getConnection()) {
            OnDatabaseServer.execute(connection, sql);
        }
    }

    private static AbstractClientCallbacksForJDBC callbacks(HikariDataSource pool) {
        return new AbstractClientCallbacksForJDBC(pool, "waltz_marks") {
            @Override
            protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
                OnDatabaseServer.execute(connection, transaction.getTransactionData(Serializer.UTF_8));
            }
        };
    }

    @ParameterizedTest
    @ValueSource(strings = {"sqlite", "h2:mem", "postgresql", "mariadb", "mysql"})
    void anEditByHandIsFound(String driver) throws Exception {
        try (HikariDataSource first = database(driver, "first"); HikariDataSource second = database(driver, "second");
            WaltzClient service = new WaltzClient(callbacks(first), cluster.config());
            Rebuild rebuild = Rebuild.start("v2", callbacks(second), cluster.config())) {
            append(0, IntStream.range(0, 600).mapToObj(number -> "('w" + number + "', 0)")
                .collect(Collectors.joining(", ", "INSERT INTO wallet VALUES ", "")));
            service.flushTransactions();
            AbstractClientCallbacksForJDBC serving = callbacks(first);
            Comparison equal = rebuild.compare(serving, new CompareOptions());
            assertEquals("the copy is equal: 600 rows in 1 table", equal.toString());

            execute(first, "UPDATE wallet SET balance = NULL WHERE id = 'w599'");
            Comparison.Difference found = rebuild.compare(serving, new CompareOptions()).differences().get(0);
            assertEquals(new Comparison.Difference("wallet", "id = \"w599\"", "balance", null, "0", found.cause()),
                found);
            assertTrue(rebuild.compare(serving, new CompareOptions().ignore("wallet.balance")).isEqual());
            assertThrows(IllegalArgumentException.class,
                () -> rebuild.compare(serving, new CompareOptions().tables("missing")));
        }
    }
}

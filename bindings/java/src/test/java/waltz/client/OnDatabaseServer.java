package waltz.client;

import static org.junit.jupiter.api.Assumptions.assumeTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.net.URI;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.params.Parameter;

/** Gives each test a service on a new database behind a proxy. Each transaction adds 1 to the account's balance. */
abstract class OnDatabaseServer extends OnCluster {
    static final String COUNT = "SELECT COUNT(*) FROM account";

    /** The scheme of the JDBC URL. MySQL's driver uses the same server as MariaDB's. */
    @Parameter(0)
    String driver;

    final HikariDataSource pool = new HikariDataSource();
    SilencingProxy proxy;
    AbstractClientCallbacksForJDBC callbacks;
    WaltzClient service;

    private String directUrl;

    @BeforeEach
    void startService() throws Exception {
        directUrl = createDatabase(driver);
        execute("CREATE TABLE account (balance INTEGER)");
        execute("INSERT INTO account VALUES (0)");
        int port = URI.create(directUrl.substring("jdbc:".length())).getPort();
        proxy = new SilencingProxy(port);
        pool.setJdbcUrl(directUrl.replace(":" + port + "/", ":" + proxy.port() + "/") + urlSuffix());
        pool.setMaximumPoolSize(1);
        callbacks = new AbstractClientCallbacksForJDBC(pool, options()) {
            @Override
            protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
                apply(transaction, connection);
            }
        };
        service = new WaltzClient(callbacks, cluster.config());
        service.flushTransactions();
    }

    @AfterEach
    void stopService() throws Exception {
        if (service != null) {
            proxy.close();
            service.close(Duration.ZERO);
        }
        pool.close();
        // Callbacks release their state machine when they are collected.
        service = null;
        callbacks = null;
    }

    static Stream<String> serverDrivers() {
        return drivers(List.of("postgresql", "mariadb"), List.of("mysql"));
    }

    /** Returns the URL of a new database, or skips the test if the driver has no server. */
    static String createDatabase(String driver) throws SQLException {
        String named = System.getenv(driver.equals("postgresql") ? "WALTZ_TEST_POSTGRES" : "WALTZ_TEST_MARIADB");
        assumeTrue(named != null, "no server is named");
        URI server = URI.create(named);
        String template = "jdbc:" + driver + "://127.0.0.1:" + server.getPort() + "/%s?user=" + server.getUserInfo()
            // MariaDB's driver requires TLS by default, and the test server has no certificate.
            + (driver.equals("mariadb") ? "&sslMode=disable" : "");
        String name = "test_" + UUID.randomUUID().toString().replace("-", "");
        try (Connection connection = DriverManager.getConnection(template.formatted(server.getPath().substring(1)))) {
            execute(connection, "CREATE DATABASE " + name);
        }
        return template.formatted(name);
    }

    /** Further parameters of the pool's URL, each of which begins with an ampersand. */
    String urlSuffix() {
        return "";
    }

    JdbcOptions options() {
        return untried();
    }

    void apply(Transaction transaction, Connection connection) throws SQLException {
        execute(connection, "UPDATE account SET balance = balance + 1");
    }

    boolean isPostgres() {
        return driver.equals("postgresql");
    }

    Connection connectDirectly() throws SQLException {
        return DriverManager.getConnection(directUrl);
    }

    String execute(String sql) throws SQLException {
        try (Connection connection = connectDirectly()) {
            return execute(connection, sql);
        }
    }

    /** Returns the first value, if there is one. */
    static String execute(Connection connection, String sql) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(sql);
            ResultSet rows = statement.execute() ? statement.getResultSet() : null) {
            return rows != null && rows.next() ? rows.getString(1) : null;
        }
    }

    String inSnapshot(TransactionBuilder builder, String sql) throws SQLException {
        try (Connection rows = callbacks.snapshot(builder)) {
            return execute(rows, sql);
        }
    }

    /** Whether a session of PostgreSQL waits for a lock on the table. */
    boolean isLockAwaited() throws SQLException {
        return execute("SELECT 1 FROM pg_locks WHERE relation = 'account'::regclass AND NOT granted") != null;
    }
}

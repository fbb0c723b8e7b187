package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static waltz.client.OnDatabaseServer.execute;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The smallest service with a read model. The guide shows its code. */
class BalancesTest extends OnCluster {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final TypedEntity<Account, AccountChange> ACCOUNT = TypedEntity.of("account", new Account(0));
    private static final String ADD =
        "INSERT INTO balances VALUES (?, ?) ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents";

    sealed interface AccountChange {
        long cents();
    }

    record Booked(long cents) implements AccountChange { }

    record Account(long cents) implements EntityState<Account, AccountChange> {
        @Override
        public Account apply(AccountChange change) {
            return new Account(cents + change.cents());
        }
    }

    private static void addToBalance(String key, AccountChange change, Connection connection) throws SQLException {
        try (PreparedStatement add = connection.prepareStatement(ADD)) {
            add.setString(1, key);
            add.setLong(2, change.cents());
            add.executeUpdate();
        }
    }

    private static void book(HikariDataSource pool, WaltzClientConfig config) {
        ReadModel readModel = ReadModel.of(ACCOUNT, BalancesTest::addToBalance);
        try (WaltzClient client = new WaltzClient(readModel.callbacks(pool), config)) {
            Entities<Account, AccountChange> accounts = client.entities(ACCOUNT, 1).withTimeout(TIMEOUT);
            accounts.decide("ada", account -> Changes.of(List.of(new Booked(100), new Booked(-30)), null));
            accounts.awaitApplied("ada", TIMEOUT);
        }
    }

    @Test
    void aQueryAfterTheWaitShowsTheDecision(@TempDir Path folder) throws SQLException {
        try (HikariDataSource pool = new HikariDataSource()) {
            pool.setJdbcUrl("jdbc:sqlite:" + folder.resolve("balances.db"));
            try (Connection rows = pool.getConnection()) {
                execute(rows, "CREATE TABLE balances (account TEXT PRIMARY KEY, cents BIGINT NOT NULL)");
                book(pool, cluster.config());
                assertEquals("70", execute(rows, "SELECT cents FROM balances"));
            }
        }
    }
}

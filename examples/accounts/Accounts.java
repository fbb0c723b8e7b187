import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import waltz.client.Changes;
import waltz.client.Entities;
import waltz.client.EntityType;
import waltz.client.ReadModel;
import waltz.client.Serializer;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;

/**
 * A service that decides on entities, and answers queries from a SQL read model of them.
 *
 * <p>Its arguments are an account and an amount. It books the amount and lists all balances. Set WALTZ_SERVER, create
 * the log {@code accounts}, and put HikariCP and sqlite-jdbc on the class path. {@code accounts.py} and
 * {@code examples/src/bin/accounts.rs} are the same service.
 */
public final class Accounts {
    private static final Duration TIMEOUT = Duration.ofSeconds(10);
    private static final String TABLE =
        "CREATE TABLE IF NOT EXISTS balances (account TEXT PRIMARY KEY, cents BIGINT NOT NULL)";
    private static final String ADD =
        "INSERT INTO balances VALUES (?, ?) ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents";

    private Accounts() {
    }

    /** The state is the balance, and a change is an amount. */
    static final class Account implements EntityType<Long, Long>, Serializer<Long> {
        @Override
        public String kind() {
            return "account";
        }

        @Override
        public Long initial() {
            return 0L;
        }

        @Override
        public Long apply(Long balance, Long cents) {
            return balance + cents;
        }

        @Override
        public Long copy(Long balance) {
            return balance;
        }

        @Override
        public Serializer<Long> changes() {
            return this;
        }

        @Override
        public byte[] serialize(Long cents) {
            return UTF_8.serialize(cents.toString());
        }

        @Override
        public Long deserialize(byte[] json) {
            return Long.valueOf(UTF_8.deserialize(json));
        }
    }

    private static void addToBalance(String key, Long cents, Connection connection) throws SQLException {
        try (PreparedStatement add = connection.prepareStatement(ADD)) {
            add.setString(1, key);
            add.setLong(2, cents);
            add.executeUpdate();
        }
    }

    private static void book(HikariDataSource pool, String key, long cents) {
        WaltzClientConfig config = new WaltzClientConfig(Map.of("client.log", "accounts"));
        ReadModel readModel = ReadModel.of(new Account(), Accounts::addToBalance);
        try (WaltzClient client = new WaltzClient(readModel.callbacks(pool), config)) {
            Entities<Long, Long> accounts = client.entities(new Account(), 1).withTimeout(TIMEOUT);
            boolean isBooked = accounts.decide(key,
                balance -> balance + cents >= 0 ? Changes.of(List.of(cents), true) : Changes.none(false));
            if (!isBooked) {
                System.out.println("too little money");
            }
            accounts.awaitApplied(key, TIMEOUT);
        }
    }

    public static void main(String[] arguments) throws SQLException {
        try (HikariDataSource pool = new HikariDataSource()) {
            pool.setJdbcUrl("jdbc:sqlite:waltz-accounts.db");
            try (Connection connection = pool.getConnection(); Statement statement = connection.createStatement()) {
                statement.execute(TABLE);
                book(pool, arguments[0], Long.parseLong(arguments[1]));
                ResultSet rows = statement.executeQuery("SELECT account, cents FROM balances ORDER BY cents DESC");
                while (rows.next()) {
                    System.out.println(rows.getString(1) + " " + rows.getLong(2));
                }
            }
        }
    }
}

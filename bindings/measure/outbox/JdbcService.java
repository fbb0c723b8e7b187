import ch.qos.logback.classic.Level;
import ch.qos.logback.classic.Logger;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Map;
import javax.sql.DataSource;
import org.slf4j.LoggerFactory;
import waltz.client.AbstractClientCallbacksForJDBC;
import waltz.client.Serializer;
import waltz.client.Transaction;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;

/** The transfer service with JDBC: with an outbox, and on Waltz. */
public final class JdbcService extends AbstractClientCallbacksForJDBC {
    private JdbcService(DataSource pool) {
        super(pool);
    }

    @Override
    protected void applyTransaction(Transaction transaction, Connection rows) throws SQLException {
        String[] accounts = transaction.getTransactionData(Serializer.UTF_8).split(" ");
        post(rows, Integer.parseInt(accounts[0]), Integer.parseInt(accounts[1]));
    }

    private void withWaltz(WaltzClient client, int partition, int payer, int payee) {
        client.submitAndWait(partition, builder -> {
            try (Connection rows = snapshot(builder)) {
                if (canPay(rows, Instance.READ, payer)) {
                    builder.set(Instance.draft(payer, payee));
                }
            }
            return null;
        });
    }

    private static void withOutbox(DataSource pool, int payer, int payee) throws SQLException {
        try (Connection rows = pool.getConnection()) {
            rows.setAutoCommit(false);
            if (canPay(rows, Instance.READ + " FOR UPDATE", payer)) {
                post(rows, payer, payee);
                update(rows, Instance.PUBLISH, payer + " " + payee);
            }
            rows.commit();
        }
    }

    private static boolean canPay(Connection rows, String query, int payer) throws SQLException {
        Instance.DECISIONS.increment();
        try (PreparedStatement statement = rows.prepareStatement(query)) {
            statement.setInt(1, payer);
            ResultSet row = statement.executeQuery();
            return row.next() && row.getLong(1) > 0;
        }
    }

    private static void post(Connection rows, int payer, int payee) throws SQLException {
        update(rows, Instance.POST, -1, payer);
        update(rows, Instance.POST, 1, payee);
    }

    private static void update(Connection rows, String sql, Object... values) throws SQLException {
        try (PreparedStatement statement = rows.prepareStatement(sql)) {
            for (int index = 0; index < values.length; index++) {
                statement.setObject(index + 1, values[index]);
            }
            statement.executeUpdate();
        }
    }

    /** Takes the nodes, the partition and PostgreSQL's port. */
    public static void main(String[] arguments) throws Exception {
        // The pool would log to the standard output.
        ((Logger) LoggerFactory.getLogger(Logger.ROOT_LOGGER_NAME)).setLevel(Level.OFF);
        int partition = Integer.parseInt(arguments[1]);
        DataSource outbox = Instance.pool(arguments[2], "outbox");
        JdbcService service = new JdbcService(Instance.pool(arguments[2], "copy"));
        WaltzClient client = new WaltzClient(service,
            new WaltzClientConfig(Map.of("client.server", arguments[0], "client.partitions", arguments[1])));
        Instance.serve((payer, payee) -> withOutbox(outbox, payer, payee),
            (payer, payee) -> service.withWaltz(client, partition, payer, payee));
    }
}

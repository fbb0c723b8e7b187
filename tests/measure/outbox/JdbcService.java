import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Map;
import javax.sql.DataSource;
import waltz.client.AbstractClientCallbacksForJDBC;
import waltz.client.CallLimits;
import waltz.client.JdbcOptions;
import waltz.client.Serializer;
import waltz.client.Transaction;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;

/** The transfer service with JDBC: with an outbox, and in the three ways of Waltz. */
public final class JdbcService extends AbstractClientCallbacksForJDBC {
    private JdbcService(DataSource pool, JdbcOptions options) {
        super(pool, options);
    }

    @Override
    protected void applyTransaction(Transaction transaction, Connection rows) throws SQLException {
        String[] accounts = transaction.getTransactionData(Serializer.UTF_8).split(" ");
        post(rows, Integer.parseInt(accounts[0]), Integer.parseInt(accounts[1]));
    }

    private record OnWaltz(JdbcService service, WaltzClient client, int partition, CallLimits limits)
        implements Instance.Transfer {
        @Override
        public void run(int payer, int payee) {
            runSlowly(payer, payee, 0);
        }

        @Override
        public void runSlowly(int payer, int payee, double millis) {
            client.submitAndWait(partition, limits, builder -> {
                try (Connection rows = service.snapshot(builder)) {
                    if (millis > 0) {
                        execute(rows, "SELECT pg_sleep(?)", millis / 1000);
                    }
                    if (canPay(rows, Instance.READ, payer)) {
                        builder.set(Instance.draft(payer, payee));
                    }
                }
                return null;
            });
        }
    }

    private static void withOutbox(DataSource pool, int payer, int payee) throws SQLException {
        try (Connection rows = pool.getConnection()) {
            rows.setAutoCommit(false);
            if (canPay(rows, Instance.READ + " FOR UPDATE", payer)) {
                post(rows, payer, payee);
                execute(rows, Instance.PUBLISH, payer + " " + payee);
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
        execute(rows, Instance.POST, -1, payer);
        execute(rows, Instance.POST, 1, payee);
    }

    private static void execute(Connection rows, String sql, Object... values) throws SQLException {
        try (PreparedStatement statement = rows.prepareStatement(sql)) {
            for (int index = 0; index < values.length; index++) {
                statement.setObject(index + 1, values[index]);
            }
            statement.execute();
        }
    }

    private static Instance.Transfer open(String nodes, Instance.Settings settings) {
        DataSource pool = settings.pool();
        WaltzClientConfig ownLog =
            new WaltzClientConfig(Map.of("client.server", nodes, "client.log", settings.database()));
        return switch (settings.kind()) {
            case "outbox" -> (payer, payee) -> withOutbox(pool, payer, payee);
            case "entities", "unread" ->
                Accounts.transfers(settings.own(new WaltzClient(ownLog)).entities(new Accounts(), 1), settings);
            case "read-model" -> {
                settings.own(new WaltzClient(Accounts.readModel().callbacks(pool), ownLog)).flushTransactions();
                yield Accounts::refuseTransfer;
            }
            default -> withWaltz(nodes, settings, pool);
        };
    }

    private static Instance.Transfer withWaltz(String nodes, Instance.Settings settings, DataSource pool) {
        JdbcOptions options = new JdbcOptions().events("*");
        boolean hasTrials = settings.kind().equals("trials");
        JdbcService service = new JdbcService(pool, hasTrials ? options : options.withoutTrials());
        WaltzClient client = settings.own(new WaltzClient(service, new WaltzClientConfig(
            Map.of("client.server", nodes, "client.partitions", Integer.toString(settings.partition())))));
        client.flushTransactions();
        Duration timeout = settings.timeoutMillis() == 0 ? null : Duration.ofMillis(settings.timeoutMillis());
        return new OnWaltz(service, client, settings.partition(), CallLimits.of(timeout));
    }

    /** Takes the nodes. */
    public static void main(String[] arguments) throws Exception {
        Instance.serve(settings -> open(arguments[0], settings));
    }
}

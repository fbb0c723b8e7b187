package conformance;

import java.sql.CallableStatement;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.sql.Statement;
import java.util.Map;
import waltz.client.AbstractClientCallbacksForJDBC;
import waltz.client.Decided;
import waltz.client.JdbcOptions;
import waltz.client.Transaction;
import waltz.client.TransactionBuilder;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;

/** A consumer on {@link AbstractClientCallbacksForJDBC}. */
public final class JdbcConsumer implements Application {
    private final Pool pool;
    private final AbstractClientCallbacksForJDBC callbacks;
    private final WaltzClient client;

    private JdbcConsumer(Settings settings, Pool pool) {
        this.pool = pool;
        JdbcOptions options = new JdbcOptions().events("*").independentPartitions(settings.hasIndependentPartitions());
        if (!settings.generatedColumns().isEmpty()) {
            options.generatedColumns(settings.generatedColumns().split(","));
        }
        if (settings.trials().isEmpty()) {
            options.withoutTrials();
        } else {
            options.trials(settings.trials());
        }
        callbacks = new AbstractClientCallbacksForJDBC(pool, options) {
            @Override
            protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
                Protocol.runScript(transaction, new JdbcActions(transaction, connection));
            }
        };
        Map<String, String> config = Map.of("client.server", settings.server(), "client.partitions", "none",
            "client.mount_timeout", settings.mountTimeout());
        client = new WaltzClient(callbacks, new WaltzClientConfig(config));
    }

    public static void main(String[] arguments) {
        Protocol.serve(JdbcConsumer::new);
    }

    @Override
    public WaltzClient client() {
        return client;
    }

    @Override
    public Decided<Long> decide(Request request) {
        return client.submit(request.partition(), builder -> countRows(builder, request)).join();
    }

    @Override
    public Decided<Long> submit(Submit request) {
        return client.submit(request.partition(), request.limits(), builder -> {
            try (Connection snapshot = callbacks.snapshot(builder)) {
                Protocol.waitAt(request.gate());
                return request.conclude(builder, Reads.perform(request.reads(), snapshot));
            }
        }).join();
    }

    @Override
    public void close() {
        client.close();
        pool.close();
    }

    private long countRows(TransactionBuilder builder, Request request) throws SQLException {
        try (Connection snapshot = callbacks.snapshot(builder); Statement query = snapshot.createStatement()) {
            Protocol.waitAt(request.gate());
            if (!request.query().isEmpty()) {
                try (PreparedStatement prepared = snapshot.prepareStatement(request.query())) {
                    prepared.execute();
                }
            }
            ResultSet count = query.executeQuery(Protocol.COUNT + builder.getPartitionId());
            count.next();
            return request.conclude(builder, count.getLong(1));
        }
    }

    private record JdbcActions(Transaction transaction, Connection connection) implements Actions {
        @Override
        public void insert(String note) throws SQLException {
            try (PreparedStatement insert = connection.prepareStatement(Protocol.INSERT)) {
                insert.setInt(1, transaction.getPartitionId());
                insert.setLong(2, Protocol.idOf(transaction));
                insert.setString(3, note);
                insert.executeUpdate();
            }
        }

        @Override
        public void sql(String text) throws SQLException {
            if (text.startsWith("{call")) {
                try (CallableStatement call = connection.prepareCall(text)) {
                    call.execute();
                }
                return;
            }
            try (Statement statement = connection.createStatement()) {
                statement.execute(text);
            }
        }

        @Override
        public void savepoints() throws SQLException {
            Savepoint outer = connection.setSavepoint();
            insert("outer");
            Savepoint inner = connection.setSavepoint();
            insert("inner");
            connection.rollback(inner);
            connection.releaseSavepoint(outer);
        }

        @Override
        public void commit() throws SQLException {
            connection.commit();
        }
    }
}

package conformance;

import java.sql.CallableStatement;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.HashMap;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import waltz.client.Decided;
import waltz.client.Transaction;
import waltz.client.WaltzClient;
import waltz.spring.TransactionApplier;
import waltz.spring.WaltzTemplate;

/** A consumer on the Spring Boot starter. Its argument is the profile: "jpa" or "template". */
public final class SpringConsumer implements Application {
    private final ConfigurableApplicationContext context;
    private final WaltzTemplate waltz;

    private SpringConsumer(String profile, Settings settings, Pool pool) {
        context = new SpringApplicationBuilder(Beans.class).profiles(profile)
            .properties(propertiesOf(settings))
            .initializers((GenericApplicationContext beans) -> beans.registerBean(DataSource.class, () -> pool))
            // As with the other drivers, the harness gives up on a decision before the client does.
            .run("--waltz.client.server=" + settings.server(), "--waltz.timeout=10m");
        waltz = context.getBean(WaltzTemplate.class);
    }

    public static void main(String[] arguments) {
        Protocol.serve((settings, pool) -> new SpringConsumer(arguments[0], settings, pool));
    }

    @Override
    public WaltzClient client() {
        return waltz.client();
    }

    @Override
    public Decided<Long> decide(Request request) {
        return waltz.submit(request.partition(), builder -> {
            Protocol.waitAt(request.gate());
            if (!request.query().isEmpty()) {
                context.getBean(JdbcTemplate.class)
                    .execute(request.query(), (PreparedStatement prepared) -> prepared.execute());
            }
            return request.conclude(builder, context.getBean(Rows.class).count(request.partition()));
        });
    }

    @Override
    public Decided<Long> submit(Submit request) {
        JdbcTemplate jdbc = context.getBean(JdbcTemplate.class);
        return waltz.submit(request.partition(), request.limits(), builder -> {
            Protocol.waitAt(request.gate());
            long value = jdbc.execute((Connection connection) -> Reads.perform(request.reads(), connection));
            return request.conclude(builder, value);
        });
    }

    @Override
    public void close() {
        context.close();
    }

    private static Map<String, Object> propertiesOf(Settings settings) {
        Map<String, Object> properties = new HashMap<>();
        properties.put("waltz.client.mount-timeout", settings.mountTimeout());
        properties.put("waltz.database.independent-partitions", settings.hasIndependentPartitions());
        properties.put("waltz.database.events", "*");
        properties.put("waltz.database.owned-tables", settings.ownedTables());
        properties.put("waltz.database.generated-columns", settings.generatedColumns());
        properties.put("waltz.database.trials", settings.trials().isEmpty() ? "false" : settings.trials());
        return properties;
    }

    @Configuration(proxyBeanMethods = false)
    @EnableAutoConfiguration
    @Import({Hooks.class, JpaRows.class, TemplateRows.class})
    static class Beans {
        @Bean
        TransactionApplier applier(Rows rows, Hooks hooks, JdbcTemplate jdbc) {
            return transaction -> Protocol.runScript(transaction, new SpringActions(transaction, rows, hooks, jdbc));
        }
    }

    private record SpringActions(Transaction transaction, Rows rows, Hooks hooks, JdbcTemplate jdbc)
        implements Actions {
        @Override
        public void insert(String note) {
            rows.insert(transaction, note);
        }

        @Override
        public void hook(String name) {
            rows.insert(transaction, name);
            hooks.register(name, transaction);
        }

        @Override
        public void sql(String statement) {
            if (statement.startsWith("{call")) {
                jdbc.execute(statement, (CallableStatement call) -> call.execute());
            } else {
                jdbc.execute(statement);
            }
        }

        @Override
        public void savepoints() {
            rows.insertInSavepoints(transaction);
        }

        @Override
        public void commit() throws SQLException {
            try (Connection connection = jdbc.getDataSource().getConnection()) {
                connection.commit();
            }
        }
    }
}

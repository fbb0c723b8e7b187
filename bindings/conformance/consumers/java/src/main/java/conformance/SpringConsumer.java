package conformance;

import java.sql.CallableStatement;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.Environment;
import org.springframework.jdbc.core.JdbcTemplate;
import waltz.client.Transaction;
import waltz.client.WaltzClient;
import waltz.spring.TransactionApplier;
import waltz.spring.WaltzTemplate;

/** A consumer on the Spring Boot starter. Its argument is the profile: "jpa" or "template". */
public final class SpringConsumer implements Application {
    private final ConfigurableApplicationContext context;
    private final WaltzTemplate waltz;

    private SpringConsumer(String profile, String server, String url) {
        context = new SpringApplicationBuilder(Beans.class).profiles(profile)
            .run("--waltz.client.server=" + server, "--database-url=" + url);
        waltz = context.getBean(WaltzTemplate.class);
    }

    public static void main(String[] arguments) {
        Protocol.serve((server, url) -> new SpringConsumer(arguments[0], server, url));
    }

    @Override
    public WaltzClient client() {
        return waltz.client();
    }

    @Override
    public long decide(int partition, String gate) {
        return waltz.submit(partition, builder -> {
            Protocol.waitAt(gate);
            return Protocol.appendCount(builder, context.getBean(Rows.class).count(partition));
        }).transactionId().orElseThrow();
    }

    @Override
    public void close() {
        context.close();
    }

    @Configuration(proxyBeanMethods = false)
    @EnableAutoConfiguration
    @Import({Hooks.class, JpaRows.class, TemplateRows.class})
    static class Beans {
        @Bean
        DataSource dataSource(Environment environment) {
            return new Pool(environment.getRequiredProperty("database-url"));
        }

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

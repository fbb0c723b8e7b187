package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.jdbc.autoconfigure.DataSourceTransactionManagerAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.JdbcTemplateAutoConfiguration;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import waltz.client.Changes;
import waltz.client.Entities;
import waltz.client.ReadModel;
import waltz.client.TestCluster;
import waltz.client.WaltzClientConfig;
import waltz.spring.ReadModelTest.Account;

/** An application with a read model starts without its database. */
@Timeout(300)
class ReadModelOutageTest {
    private final DataSource database =
        new DriverManagerDataSource("jdbc:h2:mem:" + UUID.randomUUID() + ";DB_CLOSE_DELAY=-1");
    private volatile boolean isDown = true;

    /** The application's data source. */
    class Unreliable extends DelegatingDataSource {
        Unreliable() {
            super(database);
        }

        @Override
        public Connection getConnection() throws SQLException {
            if (isDown) {
                throw new SQLTransientConnectionException("the database is down", "08001");
            }
            return super.getConnection();
        }
    }

    @Test
    void itDecidesWhileTheDatabaseIsDownAndTheRowsFollowLater() {
        JdbcTemplate direct = new JdbcTemplate(database);
        direct.execute("CREATE TABLE balances (account VARCHAR(100), cents BIGINT)");
        try (TestCluster cluster = new TestCluster(1, 1).withoutChecks();
            AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext()) {
            context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test",
                Map.of("waltz.database.owned-tables", "balances", "waltz.timeout", "2m")));
            context.registerBean(DataSource.class, Unreliable::new);
            context.registerBean(WaltzClientConfig.class, () -> cluster.config());
            context.registerBean(ReadModel.class, () -> ReadModel.of(new Account(), (key, cents, connection) ->
                context.getBean(JdbcTemplate.class).update("INSERT INTO balances VALUES (?, ?)", key, cents)));
            context.register(WaltzAutoConfiguration.class, DataSourceTransactionManagerAutoConfiguration.class,
                JdbcTemplateAutoConfiguration.class);
            context.refresh();
            WaltzTemplate waltz = context.getBean(WaltzTemplate.class);
            Entities<Long, Long> accounts = waltz.entities(new Account(), 1);
            accounts.decide("ada", balance -> Changes.of(List.of(5L), null));

            isDown = false;
            waltz.awaitApplied(accounts, "ada");
            assertEquals(5, direct.queryForObject("SELECT cents FROM balances", Long.class));
        }
    }
}

package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.beans.BeansException;
import org.springframework.beans.factory.BeanCreationException;
import org.springframework.boot.env.YamlPropertySourceLoader;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.core.io.ByteArrayResource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.scheduling.annotation.Async;
import waltz.client.Draft;
import waltz.client.TestCluster;
import waltz.client.Transaction;
import waltz.client.Vault;
import waltz.client.WaltzClientConfig;

/** The auto-configuration alone, without a database. */
class ConfigurationTest {
    static class AsyncApplier implements TransactionApplier {
        @Async
        @Override
        public void apply(Transaction transaction) {
        }
    }

    private static AnnotationConfigApplicationContext configured(String yaml, Map<String, Object> variables)
        throws IOException {
        AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
        MutablePropertySources sources = context.getEnvironment().getPropertySources();
        String name = StandardEnvironment.SYSTEM_ENVIRONMENT_PROPERTY_SOURCE_NAME;
        sources.replace(name, new SystemEnvironmentPropertySource(name, variables));
        new YamlPropertySourceLoader().load("yaml", new ByteArrayResource(yaml.getBytes(StandardCharsets.UTF_8)))
            .forEach(sources::addLast);
        context.register(WaltzAutoConfiguration.class);
        return context;
    }

    private static void assertMentions(String expected, Throwable error) {
        String message = NestedExceptionUtils.getMostSpecificCause(error).getMessage();
        assertTrue(message.contains(expected), message);
    }

    @Test
    void yamlAndVariablesBecomeClientSettingsAndAnApplierIsOptional() throws IOException {
        String yaml = """
            waltz.client:
              server: [one:7400, two:7400]
              partitions: [0, 1]
              mount-timeout: 5s
              request_timeout: 6s
              num-consumer-threads: 2
            """;
        try (TestCluster cluster = new TestCluster(4, 1); AnnotationConfigApplicationContext context =
            configured(yaml, Map.of("WALTZ_CLIENT_MOUNT_TIMEOUT", "9s", "WALTZ_CLIENT_PARTITIONS", "2"))) {
            context.registerBean(WaltzClientConfig.class, () -> cluster.config());
            context.refresh();
            assertEquals(Map.of("client.server", "one:7400,two:7400", "client.partitions", "2",
                "client.mount_timeout", "9s", "client.request_timeout", "6s", "client.numConsumerThreads", "2"),
                context.getBean(WaltzProperties.class).clientSettings());
            WaltzTemplate waltz = context.getBean(WaltzTemplate.class);
            assertEquals(0, waltz.append(0, new Draft("first")));
            assertMentions("waltz.partitions", assertThrows(IllegalStateException.class, () -> waltz.partitionOf("a")));
        }
    }

    @Test
    void anApplierNeedsEventsAndOwnedTables() throws IOException {
        assertApplierIsRefused("set waltz.database.events", "waltz.database.owned-tables: note");
        assertApplierIsRefused("set waltz.database.owned-tables", "waltz.database.events: noted");
    }

    @Test
    void theVaultKeepsItsKeysInTheDatabaseThatThePropertiesName() throws IOException {
        String url = "jdbc:h2:mem:keys";
        try (TestCluster cluster = new TestCluster(4, 1); AnnotationConfigApplicationContext context =
            configured("waltz.vault: {url: '" + url + "', username: keeper, password: secret}", Map.of())) {
            context.registerBean(WaltzClientConfig.class, () -> cluster.config());
            context.refresh();
            Vault vault = context.getBean(Vault.class);
            String encrypted = vault.encrypt("p1", new byte[] {7});
            context.restart();
            assertEquals(7, vault.decrypt(encrypted).orElseThrow()[0]);
            assertEquals(1, new JdbcTemplate(new DriverManagerDataSource(url, "keeper", "secret"))
                .queryForObject("SELECT COUNT(*) FROM waltz_keys WHERE name LIKE 'person.%'", Integer.class));
        }
    }

    @Test
    void aMisspelledPropertyStopsTheStart() throws IOException {
        try (AnnotationConfigApplicationContext context = configured("waltz.database.tabel: marks", Map.of())) {
            assertMentions("waltz.database.tabel", assertThrows(BeanCreationException.class, context::refresh));
        }
    }

    @Test
    void aModeForAllHandlersStopsTheStartEvenInAVariable() throws IOException {
        Map<String, Object> variables = Map.of("WALTZ_DATABASE_HANDLERS", "read-only");
        try (AnnotationConfigApplicationContext context = configured("", variables)) {
            assertMentions("@WaltzWorker", assertThrows(BeanCreationException.class, context::refresh));
        }
    }

    @Test
    void anAsyncApplierStopsTheStart() throws IOException {
        assertApplierIsRefused("@Async", "waltz.database: {events: noted, owned-tables: note}");
    }

    private static void assertApplierIsRefused(String expected, String yaml) throws IOException {
        DataSource unused = new DriverManagerDataSource();
        try (AnnotationConfigApplicationContext context = configured(yaml, Map.of())) {
            context.registerBean(AsyncApplier.class);
            context.registerBean(DataSource.class, () -> unused);
            context.registerBean(DataSourceTransactionManager.class, () -> new DataSourceTransactionManager(unused));
            assertMentions(expected, assertThrows(BeansException.class, context::refresh));
        }
    }
}

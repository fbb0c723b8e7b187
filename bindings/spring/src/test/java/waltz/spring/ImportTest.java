package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.UUID;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import waltz.client.Draft;
import waltz.client.ImportOptions;
import waltz.client.ImportRow;
import waltz.client.TestCluster;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;

/** An application whose database has the rows of an import already, on H2. */
@Timeout(300)
class ImportTest {
    @Test
    void onlyTheImportsThatThePropertyNamesAreSkipped() {
        String url = "jdbc:h2:mem:" + UUID.randomUUID() + ";DB_CLOSE_DELAY=-1";
        JdbcTemplate jdbc = new JdbcTemplate(new DriverManagerDataSource(url));
        jdbc.execute("CREATE TABLE note (text VARCHAR(20))");
        try (TestCluster cluster = new TestCluster(); WaltzClient importer = new WaltzClient(cluster.config())) {
            for (String id : List.of("old", "new", "older")) {
                importer.importRows(new ImportOptions(id), List.of(new ImportRow("1", 0, new Draft(id))).iterator());
            }
            SpringApplication spring = new SpringApplication(WaltzAutoConfiguration.class, Script.class);
            spring.addInitializers((GenericApplicationContext beans) -> {
                beans.registerBean(WaltzClientConfig.class, () -> cluster.config());
                beans.registerBean(DataSource.class, () -> new DriverManagerDataSource(url));
                beans.registerBean(JdbcTemplate.class, () -> new JdbcTemplate(beans.getBean(DataSource.class)));
                beans.registerBean(DataSourceTransactionManager.class,
                    () -> new DataSourceTransactionManager(beans.getBean(DataSource.class)));
            });
            try (ConfigurableApplicationContext context = spring.run("--waltz.database.skip-imports=old,older",
                "--spring.main.banner-mode=off", "--logging.level.root=off")) {
                context.getBean(WaltzTemplate.class).client().flushTransactions();
                assertEquals(List.of("new"), jdbc.queryForList("SELECT text FROM note", String.class));
            }
        }
    }
}

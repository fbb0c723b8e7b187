package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceTransactionManagerAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.JdbcTemplateAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import waltz.client.Draft;
import waltz.client.WaltzClient;
import waltz.client.WorkerOptions;
import waltz.spring.test.WithTestCluster;

/** Tests a handler without a snapshot. {@link OnApplication} tests the other modes. */
@Timeout(300)
class HandlerModeTest {
    @WithTestCluster
    @ImportAutoConfiguration({DataSourceAutoConfiguration.class, DataSourceTransactionManagerAutoConfiguration.class,
        JdbcTemplateAutoConfiguration.class, WaltzAutoConfiguration.class})
    static class Application {
    }

    @Test
    void withoutSnapshotAHandlerMayWriteToATableOfApply() {
        try (ConfigurableApplicationContext context = new SpringApplication(Application.class, Script.class).run(
            "--spring.main.banner-mode=off", "--logging.level.root=error",
            "--spring.datasource.url=jdbc:h2:mem:modes")) {
            JdbcTemplate jdbc = context.getBean(JdbcTemplate.class);
            jdbc.execute("CREATE TABLE note (text VARCHAR(20))");
            WaltzClient client = context.getBean(WaltzTemplate.class).client();
            client.worker(new WorkerOptions("mail").events("placed"),
                WaltzTemplate.withoutSnapshot((job, result) -> jdbc.update("UPDATE note SET text = 'mailed'")));
            client.append(0, new Draft("new").event("placed")).join();
            client.waitForJobs(Duration.ofMinutes(1));
            assertEquals(List.of("mailed"), jdbc.queryForList("SELECT text FROM note", String.class));
        }
    }
}

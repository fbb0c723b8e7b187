package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;
import static waltz.spring.OnApplication.until;

import java.lang.ProcessBuilder.Redirect;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import waltz.client.ConflictException;
import waltz.client.Draft;
import waltz.client.FailedJob;
import waltz.client.FeedOptions;
import waltz.client.Job;
import waltz.client.JobFailures;
import waltz.client.JobTimer;
import waltz.client.PartitionLocalLock;
import waltz.client.Serializer;
import waltz.client.TestCluster;
import waltz.client.TransactionBuilder;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;
import waltz.spring.test.WithTestCluster;

/** What a service on H2 gets if it sets only its events and tables. */
@Timeout(300)
class JdbcDefaultsTest {
    private static final Duration MINUTE = Duration.ofMinutes(1);

    private final TestCluster cluster = new TestCluster();
    private final WaltzClient other = new WaltzClient(cluster.config());
    private final String url = "jdbc:h2:mem:" + UUID.randomUUID() + ";DB_CLOSE_DELAY=-1";
    private final JdbcTemplate jdbc = new JdbcTemplate(new DriverManagerDataSource(url));
    private final List<ConfigurableApplicationContext> services = new ArrayList<>();
    private WaltzClientConfig config = cluster.config();

    static class Mailer {
        final List<String> keys = new CopyOnWriteArrayList<>();

        @WaltzWorker(name = "mail", events = "placed", key = "k", attempts = "1")
        void mail(Job job) {
            keys.add(job.key());
            if (job.key().equals("ada")) {
                throw new IllegalStateException("550 no such user ada@example.com");
            }
        }
    }

    record Careless(JdbcTemplate jdbc, WaltzTemplate waltz) {
        @WaltzWorker(name = "count", events = "placed")
        void countWithoutLock(TransactionBuilder result) {
            result.set(new Draft(jdbc.queryForObject("SELECT count(*) FROM note", String.class)).event("noted"));
        }

        @WaltzWorker(name = "repeat", events = "placed", readsRows = false)
        void appendWithoutName() {
            waltz.append(0, new Draft("again").event("noted"));
        }
    }

    @WithTestCluster
    static class OnOwnCluster {
    }

    @BeforeEach
    void createTable() {
        jdbc.execute("CREATE TABLE note (text VARCHAR(10))");
    }

    @AfterEach
    void close() {
        services.forEach(ConfigurableApplicationContext::close);
        other.close();
        cluster.close();
    }

    @Test
    void applyGetsOnlyDeclaredEvents() {
        Draft timer = new JobTimer("remind", "ada").after(Duration.ofHours(1), Serializer.UTF_8.serialize("timer"));
        other.append(0, new Draft("note").event("noted").followedBy(timer)).join();
        append("parked", "parking");
        start("noted");
        assertEquals(List.of("note"), notes());
    }

    @Test
    void aServingDatabaseHasAConsumer(@TempDir Path folder) throws Exception {
        String program = System.getenv("WALTZ_TEST_PROGRAM");
        assumeTrue(program != null, "WALTZ_TEST_PROGRAM does not name the node's program");
        Process node = new ProcessBuilder(program, "serve", "--init", "--listen=0", "--data=" + folder)
            .redirectError(Redirect.DISCARD).start();
        try {
            Matcher address = Pattern.compile("127\\.0\\.0\\.1:\\d+").matcher(node.inputReader().readLine());
            assertTrue(address.find(), "the node did not start");
            config = new WaltzClientConfig(Map.of("client.server", address.group()));
            ProcessBuilder list = new ProcessBuilder(program, "consumer", "list", "--server=" + address.group());
            try (ConfigurableApplicationContext service = start("noted")) {
                assertTimeoutPreemptively(MINUTE,
                    () -> until(() -> list.start().inputReader().lines().anyMatch(it -> it.contains("database."))),
                    "the database has no consumer");
            }
        } finally {
            node.destroyForcibly().onExit().join();
        }
    }

    @Test
    void aPlainAppendNeedsAMarkAndANumberConflictsWithItsText() {
        WaltzTemplate waltz = templateOf(start("noted"));
        assertFails("requires `at`", () -> waltz.append(0, locking(new PartitionLocalLock("seat", 7))));
        waltz.append(0, locking(new PartitionLocalLock("seat", 7)).at(-1));
        assertThrows(ConflictException.class,
            () -> waltz.append(0, locking(new PartitionLocalLock("seat", "7")).at(-1)));
    }

    @Test
    void theTemplateAndWorkerMethodsPassTheGate() {
        WaltzTemplate waltz = templateOf(start("noted", Careless.class));
        assertFails("ntoed:ignored", () -> waltz.append(0, new Draft("").event("ntoed")));
        append("placed", "");
        List<FailedJob> failed = waltz.client().waitForJobs(MINUTE, JobFailures.RETURN);
        Map<String, String> reasons = Map.of("count", "no read or write lock", "repeat", "within(job)");
        assertEquals(2, failed.size());
        failed.forEach(job -> assertTrue(job.parked() && job.error().contains(reasons.get(job.worker())), job::error));
        assertEquals(List.of(), notes());
    }

    @Test
    void aNewWorkerMethodNeedsAStart() {
        append("placed", "{}");
        assertFails("the log already has its events", () -> start("noted", Mailer.class));
    }

    @Test
    void theErrorOfAWorkerMethodStaysOutOfTheLog() {
        WaltzClient client = templateOf(start("noted", Mailer.class)).client();
        append("placed", "{\"k\": \"ada\"}");
        assertTrue(client.waitForJobs(MINUTE, JobFailures.RETURN).get(0).error().contains("ada@example.com"));
        other.feed(FeedOptions.partition(0).untilNow())
            .forEach(one -> assertFalse(one.getTransactionData(Serializer.UTF_8).contains("ada@example.com")));
    }

    @Test
    void aWorkerMethodGetsTheExactKeyOrNoJob() {
        ConfigurableApplicationContext service = start("noted", Mailer.class);
        append("placed", "{\"x\": NaN, \"k\": 12345678901234567890123}");
        append("placed", "{\"k\": NaN}");
        List<FailedJob> failed = templateOf(service).client().waitForJobs(MINUTE, JobFailures.RETURN);
        assertEquals(List.of("12345678901234567890123"), service.getBean(Mailer.class).keys);
        assertTrue(failed.get(0).parked(), failed::toString);
    }

    @Test
    void theTestClusterHasOnePartition() {
        try (ConfigurableApplicationContext context =
            new SpringApplication(OnOwnCluster.class, WaltzAutoConfiguration.class)
                .run("--spring.main.banner-mode=off", "--logging.level.root=off")) {
            assertEquals(1, templateOf(context).client().getNumPartitions());
        }
    }

    /** Starts an instance, and waits until it has caught up. */
    private ConfigurableApplicationContext start(String events, Class<?>... more) {
        SpringApplication spring = new SpringApplication(WaltzAutoConfiguration.class, Script.class);
        spring.addPrimarySources(List.of(more));
        spring.addInitializers((GenericApplicationContext beans) -> {
            beans.registerBean(WaltzClientConfig.class, () -> config);
            beans.registerBean(DataSource.class, () -> new DriverManagerDataSource(url));
            beans.registerBean(JdbcTemplate.class, () -> new JdbcTemplate(beans.getBean(DataSource.class)));
            beans.registerBean(DataSourceTransactionManager.class,
                () -> new DataSourceTransactionManager(beans.getBean(DataSource.class)));
        });
        ConfigurableApplicationContext service = spring.run("--waltz.database.events=" + events,
            "--waltz.database.owned-tables=note", "--spring.main.banner-mode=off", "--logging.level.root=off");
        services.add(service);
        templateOf(service).client().flushTransactions();
        return service;
    }

    private static WaltzTemplate templateOf(ConfigurableApplicationContext service) {
        return service.getBean(WaltzTemplate.class);
    }

    private static Draft locking(PartitionLocalLock lock) {
        return new Draft("sold").event("noted").writeLock(lock);
    }

    private static void assertFails(String reason, Executable call) {
        Throwable cause = NestedExceptionUtils.getMostSpecificCause(assertThrows(RuntimeException.class, call));
        assertTrue(cause.getMessage().contains(reason), cause::toString);
    }

    private long append(String event, String text) {
        return other.append(0, new Draft(text).event(event)).join();
    }

    private List<String> notes() {
        return jdbc.queryForList("SELECT text FROM note", String.class);
    }
}

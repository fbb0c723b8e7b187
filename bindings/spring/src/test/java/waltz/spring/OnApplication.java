package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.net.URI;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import waltz.client.AbstractClientCallbacksForJDBC.ForbiddenJdbcCallException;
import waltz.client.Decision;
import waltz.client.Draft;
import waltz.client.TestCluster;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;

/** What must hold with every transaction manager. The tests of a subclass share one application. */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@Timeout(300)
abstract class OnApplication {
    static final int POOL_SIZE = 10;

    TestCluster cluster;
    ConfigurableApplicationContext context;
    WaltzTemplate waltz;
    Script script;
    JdbcTemplate jdbc;
    Boundaries boundaries;

    /** Starts the application on a new database, with a transaction waiting for its tables in the log. */
    void start(Class<?> application, String variable, String driver, String... arguments) {
        assumeTrue(System.getenv(variable) != null, variable + " names no server");
        URI server = URI.create(System.getenv(variable));
        String template = "jdbc:" + driver + "://127.0.0.1:" + server.getPort() + "/%s?user=" + server.getUserInfo();
        String name = "test_" + UUID.randomUUID().toString().replace("-", "");
        new JdbcTemplate(new DriverManagerDataSource(template.formatted(server.getPath().substring(1))))
            .execute("CREATE DATABASE " + name);
        String url = template.formatted(name);
        cluster = new TestCluster();
        try (WaltzClient early = new WaltzClient(cluster.config())) {
            early.append(0, new Draft("early")).join();
        }

        SpringApplication spring = new SpringApplication(application, Script.class, Boundaries.class);
        spring.addInitializers((GenericApplicationContext beans) -> {
            beans.registerBean(WaltzClientConfig.class, () -> cluster.config());
            beans.registerBean("other", DriverManagerDataSource.class, () -> new DriverManagerDataSource(url),
                definition -> definition.setAutowireCandidate(false));
        });
        context = spring.run(Stream.concat(Stream.of(arguments), Stream.of("--spring.datasource.url=" + url,
            "--spring.datasource.hikari.maximum-pool-size=" + POOL_SIZE, "--spring.main.banner-mode=off",
            "--logging.level.root=error", "--waltz.partitions=4", "--waltz.timeout=2m")).toArray(String[]::new));
        waltz = context.getBean(WaltzTemplate.class);
        script = context.getBean(Script.class);
        jdbc = context.getBean(JdbcTemplate.class);
        boundaries = context.getBean(Boundaries.class);
        waltz.awaitApplied(0, 0);
        assertEquals(List.of(List.of("early"), List.of()), List.of(notes(), List.copyOf(script.failures)));
    }

    @AfterAll
    void stop() throws Exception {
        if (context != null) {
            HikariDataSource pool = context.getBean(HikariDataSource.class);
            until(() -> pool.getHikariPoolMXBean().getActiveConnections() == 0);
            context.close();
            assertThrows(IllegalStateException.class, waltz::client);
            cluster.close();
        }
    }

    @BeforeEach
    void reset() {
        script.step = script::insert;
        waltz.client().flushTransactions();
        script.failures.clear();
        jdbc.update("DELETE FROM note");
    }

    static void until(Callable<Boolean> condition) throws Exception {
        while (!condition.call()) {
            Thread.sleep(5);
        }
    }

    static Decision<Void> appending(String text) {
        return builder -> {
            builder.set(new Draft(text));
            return null;
        };
    }

    static void assertCausedBy(Class<? extends Throwable> expected, Throwable error) {
        assertTrue(Stream.iterate(error, cause -> cause != null, Throwable::getCause).anyMatch(expected::isInstance),
            () -> "expected " + expected.getSimpleName() + ", but got " + error);
    }

    /** Runs the requests on threads of their own, and rethrows what one of them throws. */
    static void concurrently(int requests, Runnable request) {
        IntStream.range(0, requests)
            .mapToObj(number -> CompletableFuture.runAsync(request, work -> new Thread(work).start()))
            .toList().forEach(CompletableFuture::join);
    }

    /** Waits until as many threads have arrived as the latch counts. */
    static void meet(CountDownLatch latch) {
        latch.countDown();
        try {
            latch.await();
        } catch (InterruptedException interrupt) {
            throw new IllegalStateException(interrupt);
        }
    }

    List<String> notes() {
        return jdbc.queryForList("SELECT text FROM note ORDER BY id", String.class);
    }

    /** Applies a transaction with a faulty step, which must leave no row, and then with a correct one. */
    Throwable failureOf(Script.Step faulty) throws InterruptedException {
        reset();
        script.step = faulty;
        CompletableFuture<Long> appended = waltz.client().append(0, new Draft("once"));
        Script.Failure failure = script.failures.take();
        assertEquals(List.of(), notes());
        script.step = script::insert;
        waltz.awaitApplied(0, appended.join());
        assertEquals(List.of("once"), notes());
        return failure.error();
    }

    @Test
    void everyWayOfWritingIsRolledBackWithAFailedApply() throws Exception {
        Throwable error = failureOf(text -> {
            script.insert(text);
            boundaries.required(() -> script.insert(text));
            try (Connection own = context.getBean(DataSource.class).getConnection();
                Statement statement = own.createStatement()) {
                statement.execute("INSERT INTO note (text) VALUES ('direct')");
            }
            throw new ArithmeticException(notes().toString());
        });
        assertEquals("[once, once, direct]", assertInstanceOf(ArithmeticException.class, error).getMessage());
    }

    @Test
    void writingOutsideOfTheTransactionFails() throws Exception {
        JdbcTemplate other = new JdbcTemplate(context.getBean("other", DataSource.class));
        for (Script.Step escape : List.<Script.Step>of(text -> boundaries.requiresNew(() -> script.insert(text)),
            text -> boundaries.notSupported(() -> script.insert(text)),
            text -> other.update("INSERT INTO note (text) VALUES (?)", text),
            text -> waltz.submit(1, appending(text)))) {
            assertCausedBy(IllegalTransactionStateException.class, failureOf(escape));
        }
    }

    @Test
    void statementsAndCallsThatCommitAreRefused() throws Exception {
        for (Script.Step commit : List.<Script.Step>of(text -> jdbc.execute("/* now */ COMMIT"),
            text -> jdbc.batchUpdate("DELETE FROM note WHERE id < 0", "COMMIT"),
            text -> context.getBean(DataSource.class).getConnection().commit(),
            text -> context.getBean(HikariDataSource.class).getConnection().setAutoCommit(true))) {
            assertCausedBy(ForbiddenJdbcCallException.class, failureOf(text -> {
                script.insert(text);
                commit.apply(text);
            }));
        }
    }

    @Test
    void aRollbackOnlyMarkFailsTheTransaction() throws Exception {
        assertInstanceOf(UnexpectedRollbackException.class, failureOf(text -> boundaries.required(() -> {
            script.insert(text);
            TransactionAspectSupport.currentTransactionStatus().setRollbackOnly();
        })));
    }

    @Test
    void hooksRunBeforeAndAfterTheRealCommit() throws Exception {
        AtomicInteger attempts = new AtomicInteger();
        CompletableFuture<Void> afterCommit = new CompletableFuture<>();
        List<List<String>> seenAfterCommit = new CopyOnWriteArrayList<>();
        script.step = text -> TransactionSynchronizationManager.registerSynchronization(
            new TransactionSynchronization() {
                @Override
                public void beforeCommit(boolean readOnly) {
                    script.insert(text);
                    if (attempts.incrementAndGet() == 1) {
                        throw new ArithmeticException("before the commit");
                    }
                }

                @Override
                public void afterCommit() {
                    boundaries.requiresNew(() -> seenAfterCommit.add(notes()));
                    afterCommit.complete(null);
                    throw new ArithmeticException("after the commit");
                }
            });
        waltz.awaitApplied(0, waltz.append(0, new Draft("once")));
        afterCommit.get();
        assertEquals(List.of(List.of("once")), seenAfterCommit);
        assertEquals(List.of("before the commit"),
            script.failures.stream().map(failure -> failure.error().getMessage()).toList());
    }

    @Test
    void aDecisionReadsOneSnapshotAndCannotWrite() {
        waltz.submit("key", appending("before"));
        List<List<String>> seen = waltz.submit(0, builder -> {
            List<List<String>> reads = new ArrayList<>(List.of(notes()));
            CompletableFuture.runAsync(() -> script.insert("meanwhile"), work -> new Thread(work).start()).join();
            boundaries.required(() -> reads.add(notes()));
            assertThrows(IllegalTransactionStateException.class, () -> boundaries.requiresNew(this::notes));
            return reads;
        }).value();
        assertEquals(List.of(List.of("before"), List.of("before")), seen);
        assertThrows(DataAccessException.class, () -> waltz.submit(0, builder -> jdbc.update("DELETE FROM note")));
        assertEquals(List.of("before", "meanwhile"), notes());
    }

    @Test
    void transactionalRequestsThatHoldTheWholePoolFailWithoutWaiting() throws SQLException {
        CountDownLatch poolIsEmpty = new CountDownLatch(POOL_SIZE);
        concurrently(3 * POOL_SIZE, () -> boundaries.required(() -> {
            meet(poolIsEmpty);
            Exception refused =
                assertThrows(IllegalTransactionStateException.class, () -> waltz.submit(0, appending("never")));
            assertTrue(refused.getMessage().contains("Remove @Transactional"), refused.getMessage());
        }));
        // A suspended transaction keeps its connection, and so does code that took one itself.
        assertThrows(IllegalTransactionStateException.class, () -> boundaries.required(
            () -> boundaries.notSupported(() -> waltz.append(0, new Draft("never")))));
        try (Connection held = context.getBean(DataSource.class).getConnection()) {
            assertThrows(IllegalTransactionStateException.class, () -> waltz.awaitApplied(0, 0));
        }
        assertFalse(waltz.submit(0, appending("outside")).committedButNotApplied());
        assertEquals(List.of("outside"), notes());
    }
}

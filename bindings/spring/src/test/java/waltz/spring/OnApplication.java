package waltz.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import com.zaxxer.hikari.HikariDataSource;
import com.zaxxer.hikari.HikariPoolMXBean;
import java.net.URI;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLClientInfoException;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.IntConsumer;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.availability.ApplicationAvailability;
import org.springframework.boot.availability.ReadinessState;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.dao.DataAccessException;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.core.RowCallbackHandler;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcUtils;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import waltz.client.AbstractClientCallbacksForJDBC.ForbiddenJdbcCallException;
import waltz.client.CallLimits;
import waltz.client.Decision;
import waltz.client.Draft;
import waltz.client.JobHandler;
import waltz.client.PartitionLocalLock;
import waltz.client.RefusedException;
import waltz.client.SqlKeyStore;
import waltz.client.TestCluster;
import waltz.client.Vault;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;
import waltz.client.Worker;
import waltz.client.WorkerOptions;
import waltz.spring.Listeners.AfterCommit;
import waltz.spring.Listeners.AfterRollback;
import waltz.spring.Listeners.BeforeCommit;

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
        cluster = new TestCluster(4, 1).withoutChecks();
        try (WaltzClient early = new WaltzClient(cluster.config())) {
            early.append(0, new Draft("early")).join();
        }

        SpringApplication spring = new SpringApplication(application, Script.class, Boundaries.class, Listeners.class);
        spring.setDefaultProperties(Script.PROPERTIES);
        spring.addInitializers((GenericApplicationContext beans) -> {
            beans.registerBean(WaltzClientConfig.class, () -> cluster.config());
            beans.registerBean("other", DriverManagerDataSource.class, () -> new DriverManagerDataSource(url),
                definition -> definition.setAutowireCandidate(false));
        });
        // The tests set up notes by themselves. OwnedTablesTest has the guard against that.
        context = spring.run(Stream.concat(Stream.of(arguments), Stream.of("--spring.datasource.url=" + url,
            "--waltz.database.unguarded-data-sources=dataSource",
            "--spring.datasource.hikari.maximum-pool-size=" + POOL_SIZE, "--spring.main.banner-mode=off",
            "--logging.level.root=error", "--waltz.partitions=4", "--waltz.timeout=2m")).toArray(String[]::new));
        waltz = context.getBean(WaltzTemplate.class);
        script = context.getBean(Script.class);
        jdbc = context.getBean(JdbcTemplate.class);
        boundaries = context.getBean(Boundaries.class);
        jdbc.execute("CREATE TABLE sent (id INTEGER PRIMARY KEY, copies INTEGER)");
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
            assertTrue(pool.isClosed());
            cluster.close();
        }
    }

    @BeforeEach
    void reset() {
        script.step = script::insert;
        waltz.client().flushTransactions();
        script.failures.clear();
        jdbc.update("DELETE FROM note");
        jdbc.update("DELETE FROM sent");
    }

    static void until(Callable<Boolean> condition) throws Exception {
        while (!condition.call()) {
            Thread.sleep(5);
        }
    }

    /** Nobody writes its lock, which only allows the decision to read. */
    static Decision<Void> appending(String text) {
        return builder -> {
            builder.set(new Draft(text).readLock(new PartitionLocalLock("unrelated", 0)));
            return null;
        };
    }

    /** A handler has to name its writes. */
    static Decision<Void> appendingOnce(String text) {
        String name = UUID.randomUUID().toString();
        return builder -> {
            builder.once(name);
            return appending(text).decide(builder);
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

    /** An atomic group is always applied in one batch. */
    static Draft groupOf(String... texts) {
        return Stream.of(texts).map(Draft::new).reduce(Draft::followedBy).orElseThrow();
    }

    /** The rows must be the same whether the step applies "a", "b" and "c" one by one or in one batch. */
    void assertRowsOfAnyBatchSize(List<String> expected, Script.Step step) {
        for (List<Draft> appends : List.of(Stream.of("a", "b", "c").map(Draft::new).toList(),
            List.of(groupOf("a", "b", "c")))) {
            reset();
            script.step = step;
            appends.forEach(draft -> waltz.append(0, draft));
            assertEquals(List.of(), List.copyOf(script.failures));
            assertEquals(expected, notes());
        }
    }

    /** Runs the handler for one job, and returns its value. The job's own transaction leaves no row. */
    <T> T inJob(Decision<T> handler) throws Exception {
        String name = UUID.randomUUID().toString();
        Script.Step step = script.step;
        script.step = text -> {
            if (!text.equals(name)) {
                step.apply(text);
            }
        };
        CompletableFuture<T> value = new CompletableFuture<>();
        try (Worker worker = waltz.client().worker(new WorkerOptions(name).events(name), (job, result) -> {
            try {
                value.complete(handler.decide(result));
            } catch (Throwable error) {
                value.completeExceptionally(error);
            }
        })) {
            waltz.append(0, new Draft(name).event(name));
            return value.get();
        }
    }

    /** The statement that rewrites the table of notes. */
    abstract String rewrite();

    /** Returns an action that rewrites the notes after the caller's snapshot has begun, but only the first time. */
    Runnable migrationOnce() {
        AtomicInteger calls = new AtomicInteger();
        return () -> {
            if (calls.incrementAndGet() == 1) {
                sent();
                onOtherThread(() -> jdbc.update(rewrite()));
            }
        };
    }

    /** The ids in a table that only handlers write to. */
    List<Integer> sent() {
        return jdbc.queryForList("SELECT id FROM sent ORDER BY id", Integer.class);
    }

    void send(int id) {
        jdbc.update("INSERT INTO sent VALUES (?, 1)", id);
    }

    /** Runs one job, and returns the text with which its first execution fails, or null. */
    String failureOfJob(JobHandler handler) throws Exception {
        String name = UUID.randomUUID().toString();
        script.step = text -> { };
        WaltzClient client = waltz.client();
        CompletableFuture<String> failure = new CompletableFuture<>();
        JobHandler wrapped = SnapshotHandler.around(handler, ((StarterClient) client).callbacks());
        // The tests share a log, in which waitForJobs would also report the failures of other workers.
        JobHandler observed = WaltzTemplate.withoutSnapshot((job, result) -> {
            try {
                wrapped.handle(job, result);
                failure.complete(null);
            } catch (Exception | AssertionError error) {
                failure.complete(error.toString());
            }
        });
        try (Worker worker = client.worker(new WorkerOptions(name).events(name), observed)) {
            waltz.append(0, new Draft("").event(name));
            return failure.get();
        }
    }

    static <T> T onOtherThread(Supplier<T> work) {
        return CompletableFuture.supplyAsync(work, task -> new Thread(task).start()).join();
    }

    @Test
    void aBeforeCommitListenerRunsAfterItsOwnTransactionOfABatch() {
        assertRowsOfAnyBatchSize(List.of("a", "a saw 1", "b", "b saw 3", "c", "c saw 5"), text -> {
            context.publishEvent(new BeforeCommit(() -> script.insert(text + " saw " + notes().size())));
            script.insert(text);
        });
    }

    @Test
    void eachTransactionOfABatchBindsItsOwnResources() {
        assertRowsOfAnyBatchSize(List.of("a", "b", "c"), text -> {
            if (!TransactionSynchronizationManager.hasResource("buffer")) {
                TransactionSynchronizationManager.bindResource("buffer", new StringBuilder());
                TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                    @Override
                    public void beforeCompletion() {
                        script.insert(TransactionSynchronizationManager.getResource("buffer").toString());
                    }

                    @Override
                    public void afterCompletion(int status) {
                        TransactionSynchronizationManager.unbindResource("buffer");
                    }
                });
            }
            ((StringBuilder) TransactionSynchronizationManager.getResource("buffer")).append(text);
        });
    }

    @Test
    void listenersLearnTheOutcomeOfTheWholeBatch() {
        List<String> heard = new CopyOnWriteArrayList<>();
        AtomicInteger attempts = new AtomicInteger();
        script.step = text -> {
            script.insert(text);
            context.publishEvent(new AfterCommit(() -> heard.add(text + " in " + onOtherThread(this::notes))));
            context.publishEvent(new AfterRollback(() -> heard.add(text + " undone")));
            if (text.equals("b") && attempts.incrementAndGet() == 1) {
                throw new ArithmeticException();
            }
        };
        waltz.awaitApplied(0, waltz.append(0, groupOf("a", "b")));
        assertEquals(List.of("a undone", "b undone", "a in [a, b]", "b in [a, b]"), heard);
    }

    @Test
    void onlyTheCommittedExecutionOfADecisionFiresAfterCommit() throws Exception {
        List<String> heard = new CopyOnWriteArrayList<>();
        AtomicInteger executions = new AtomicInteger();
        Decision<Void> declining = builder -> {
            int number = executions.incrementAndGet();
            context.publishEvent(new AfterCommit(() -> heard.add(number + " in " + notes())));
            context.publishEvent(new AfterRollback(() -> heard.add(number + " undone")));
            return null;
        };
        Decision<Void> deciding = builder -> {
            builder.set(new Draft("decided"));
            return declining.decide(builder);
        };
        cluster.failLocks(1);
        waltz.submit(0, deciding);
        waltz.submit(0, declining);
        assertThrows(ArithmeticException.class, () -> waltz.submit(0, builder -> {
            deciding.decide(builder);
            throw new ArithmeticException();
        }));
        assertEquals(List.of("1 undone", "2 in [decided]", "3 undone", "4 undone"), heard);
        waltz.submitAsync(0, CallLimits.DEFAULT, deciding).join();
        until(() -> heard.size() == 5);
        assertEquals("5 in [decided, decided]", heard.get(4));
    }

    @Test
    void theListenerOfADecisionCanSubmit() {
        waltz.submit(0, builder -> {
            context.publishEvent(new AfterCommit(() -> waltz.submit(0, appending("second"))));
            return appending("first").decide(builder);
        });
        assertEquals(List.of("first", "second"), notes());
    }

    @Test
    void afterCommitListenersThatHoldTheWholePoolCanAppend() {
        CountDownLatch poolIsEmpty = new CountDownLatch(POOL_SIZE);
        CountDownLatch allHaveAppended = new CountDownLatch(POOL_SIZE);
        concurrently(POOL_SIZE, () -> boundaries.required(() -> context.publishEvent(new AfterCommit(() -> {
            meet(poolIsEmpty);
            waltz.append(0, new Draft("later"));
            meet(allHaveAppended);
        }))));
        waltz.client().flushTransactions();
        assertEquals(POOL_SIZE, notes().size());
    }

    @Test
    void theAfterCommitListenerOfApplyCanAppendToItsPartition() {
        script.step = text -> {
            script.insert(text);
            if (text.equals("first")) {
                context.publishEvent(new AfterCommit(() -> waltz.append(0, new Draft("second"))));
            }
        };
        waltz.append(0, new Draft("first"));
        waltz.client().flushTransactions();
        assertEquals(List.of("first", "second"), notes());
    }

    @Test
    void aCallThatIsRefusedInAnAfterCommitListenerFailsTheCaller() {
        for (Runnable call : List.<Runnable>of(() -> waltz.submit(0, appending("never")),
            () -> boundaries.requiresNew(() -> waltz.append(0, new Draft("never"))))) {
            Exception refused = assertThrows(IllegalTransactionStateException.class,
                () -> boundaries.required(() -> context.publishEvent(new AfterCommit(call))));
            assertTrue(refused.getMessage().contains("is committed, but"), refused.getMessage());
        }
        boundaries.required(() -> script.insert("unaffected"));
    }

    @Test
    void aHandlerReadsOneSnapshotUntilItWaits() throws Exception {
        HikariPoolMXBean pool = context.getBean(HikariDataSource.class).getHikariPoolMXBean();
        assertEquals(List.of(List.of(), List.of(), List.of("meanwhile", "own")), inJob(result -> {
            // The snapshot opens at the first statement.
            until(() -> pool.getActiveConnections() == 0);
            List<String> first = notes();
            onOtherThread(() -> jdbc.update("INSERT INTO note (text) VALUES ('meanwhile')"));
            List<String> second = notes();
            waltz.submit(1, appendingOnce("own"));
            return List.of(first, second, notes());
        }));
    }

    @Test
    void aReadOnlyHandlerRunsInOneTransaction() throws Exception {
        assertNull(failureOfJob(new SnapshotHandler.WithMode((job, result) -> {
            boundaries.mandatory(this::sent);
            onOtherThread(() -> jdbc.update("INSERT INTO sent VALUES (1, 1)"));
            assertEquals(List.of(), sent());
            waltz.submit(1, appendingOnce("own"));
            assertEquals(List.of(1), sent());
        }, HandlerMode.READ_ONLY)));
        String failure = failureOfJob((job, result) -> boundaries.mandatory(this::sent));
        assertTrue(failure.contains("make it a @WaltzWorker method"), failure);
    }

    @Test
    void aHandlerReadsThenSendsOnceAndWritesToItsOwnTable() throws Exception {
        AtomicInteger mails = new AtomicInteger();
        assertEquals(List.of(1, 2), inJob(result -> {
            assertEquals(List.of(), sent());
            mails.incrementAndGet();
            jdbc.update("INSERT INTO sent VALUES (1, 1)");
            assertThrows(DuplicateKeyException.class, () -> send(1));
            assertEquals(List.of(1), onOtherThread(this::sent));
            waltz.submit(1, appendingOnce("own"));
            send(2);
            return sent();
        }));
        assertEquals(List.of(1, List.of(1, 2)), List.of(mails.get(), sent()));
    }

    @Test
    void theTransactionsOfAHandlerCommitAndRollBackByThemselves() throws Exception {
        List<List<Integer>> heard = new CopyOnWriteArrayList<>();
        assertEquals("java.lang.ArithmeticException", failureOfJob((job, result) -> {
            assertThrows(IllegalStateException.class, () -> boundaries.required(() -> {
                send(sent().size());
                boundaries.requiresNew(() -> send(1));
                assertThrows(IllegalTransactionStateException.class, () -> waltz.append(0, new Draft("never")));
                throw new IllegalStateException();
            }));
            boundaries.required(() -> {
                send(2);
                context.publishEvent(new AfterCommit(() -> heard.add(onOtherThread(this::sent))));
            });
            throw new ArithmeticException();
        }));
        assertEquals(List.of(List.of(1, 2)), heard);
        assertEquals(List.of(1, 2), sent());
    }

    @Test
    void aHandlerThatWritesNeedsOneConnection() throws Exception {
        DataSource pool = context.getBean(DataSource.class);
        List<Connection> held = Stream.generate(() -> onOtherThread(() -> DataSourceUtils.getConnection(pool)))
            .limit(POOL_SIZE - 1).toList();
        try {
            assertEquals(List.of(0, 1, 2), inJob(result -> {
                jdbc.update("INSERT INTO sent VALUES (" + sent().size() + ", 1)");
                boundaries.required(() -> send(1));
                send(2);
                return sent();
            }));
        } finally {
            held.forEach(JdbcUtils::closeConnection);
        }
    }

    @Test
    void theStatementsRowsAndSettingsOfAHandlerOutliveItsFirstWrite() throws Exception {
        List.of(1, 2).forEach(this::send);
        assertEquals(List.of(2, 7), inJob(result -> {
            try (Connection own = context.getBean(DataSource.class).getConnection()) {
                boolean isPostgres = own.getMetaData().getDatabaseProductName().equals("PostgreSQL");
                own.createStatement().execute(isPostgres ? "SET test.tenant = 7" : "SET @tenant = 7");
                PreparedStatement count = own.prepareStatement("SELECT COUNT(*), "
                    + (isPostgres ? "current_setting('test.tenant')" : "@tenant") + " FROM sent WHERE id > ?");
                count.setInt(1, 10);
                jdbc.query("SELECT id FROM sent", (RowCallbackHandler) row -> send(10 + row.getInt(1)));
                ResultSet row = count.executeQuery();
                row.next();
                return List.of(row.getInt(1), row.getInt(2));
            }
        }));
    }

    @Test
    void aHandlerGoesOnAfterAFailedQuery() throws Exception {
        assertEquals(List.of(), inJob(result -> {
            assertThrows(DataAccessException.class, () -> jdbc.queryForList("SELECT * FROM missing"));
            return sent();
        }));
    }

    @Test
    void aRefusedWriteOfAHandlerNamesTheOtherMode() throws Exception {
        String failure = failureOfJob(new SnapshotHandler.WithMode((job, result) -> send(1), HandlerMode.READ_ONLY));
        assertTrue(failure.contains("WaltzTemplate.withoutSnapshot"), failure);
        assertEquals(List.of(), sent());
    }

    @Test
    void aDecisionThatDeclinesThrowsOrSwallowsAcrossAMigrationIsExecutedAgain() {
        script.insert("kept");
        for (Supplier<Object> read : List.<Supplier<Object>>of(() -> String.join("", notes()), () -> notes().get(0),
            () -> CompletableFuture.supplyAsync(() -> notes().get(0), Runnable::run).exceptionally(any -> "").join())) {
            Runnable migration = migrationOnce();
            assertEquals("kept", waltz.submit(0, builder -> {
                migration.run();
                return read.get();
            }).value());
        }
    }

    @Test
    void aHandlerNeitherAppendsNorWritesWhatItReadInAStaleSnapshot() throws Exception {
        script.insert("kept");
        List<Integer> acted = new CopyOnWriteArrayList<>();
        IntConsumer append = count -> waltz.appendOnce(1, "counted " + count, new Draft("" + count));
        for (IntConsumer act : List.of(append, this::send)) {
            String name = UUID.randomUUID().toString();
            Runnable migration = migrationOnce();
            CountDownLatch hasActed = new CountDownLatch(1);
            script.step = text -> { };
            try (Worker worker = waltz.client().worker(new WorkerOptions(name).events(name).attempts(1), (job, it) -> {
                migration.run();
                int count = notes().size();
                act.accept(count);
                acted.add(count);
                hasActed.countDown();
            })) {
                waltz.append(0, new Draft("").event(name));
                hasActed.await();
            }
        }
        assertEquals(List.of(List.of(1, 1), List.of(1)), List.of(acted, sent()));
    }

    @Test
    void aHandlerWithoutSnapshotCanWriteAndOneWithItCannotPublishTransactionalEvents() {
        WaltzClient client = waltz.client();
        try (Worker writing = client.worker(new WorkerOptions("writing").events("both"),
                WaltzTemplate.withoutSnapshot((job, result) -> boundaries.required(() -> script.insert("written"))))) {
            waltz.append(0, new Draft("cause").event("both"));
            client.waitForJobs(Duration.ofMinutes(1));
            assertEquals(List.of("cause", "written"), notes());
        }
        WorkerOptions options = new WorkerOptions("publishing").events("both").startAtBeginning();
        try (Worker publishing = client.worker(options, (job, result) -> {
            context.publishEvent(new AfterCommit(() -> script.insert("never")));
        })) {
            String failure = assertThrows(RefusedException.class, () -> client.waitForJobs(Duration.ofMinutes(1)))
                .getMessage();
            assertTrue(failure.contains("@TransactionalEventListener"), failure);
        }
    }

    @Test
    void aKeyStoreOnThePrimaryPoolWorksInDecisionsAndInApply() throws Exception {
        Vault vault = waltz.client().vault(new SqlKeyStore(context.getBean(DataSource.class)));
        AtomicReference<String> encrypted = new AtomicReference<>();
        script.step = text -> script.insert(new String(vault.decrypt(encrypted.get()).orElseThrow(), UTF_8));
        // Only the one connection that the decision and then apply need is left.
        HikariDataSource pool = context.getBean(HikariDataSource.class);
        List<Connection> held = new ArrayList<>();
        try {
            while (held.size() < POOL_SIZE - 1) {
                held.add(onOtherThread(() -> DataSourceUtils.getConnection(pool)));
            }
            waltz.submit(0, builder -> {
                encrypted.set(vault.encrypt("p1", "secret".getBytes(UTF_8)));
                return appending("").decide(builder);
            });
        } finally {
            held.forEach(JdbcUtils::closeConnection);
        }
        assertEquals(List.of(List.of("secret"), List.of()), List.of(notes(), List.copyOf(script.failures)));
    }

    @Test
    void theApplicationIsReadyOnlyOnceItsDatabaseHasCaughtUp() throws Exception {
        ApplicationAvailability availability = context.getBean(ApplicationAvailability.class);
        CountDownLatch applying = new CountDownLatch(2);
        CountDownLatch checked = new CountDownLatch(2);
        context.stop();
        try (WaltzClient other = new WaltzClient(cluster.config())) {
            other.append(0, new Draft("missed")).join();
        }
        script.step = text -> {
            meet(applying);
            meet(checked);
            script.insert(text);
        };
        context.start();
        meet(applying);
        ReadinessState whileBehind = availability.getReadinessState();
        meet(checked);
        assertEquals(ReadinessState.REFUSING_TRAFFIC, whileBehind);
        until(() -> availability.getReadinessState() == ReadinessState.ACCEPTING_TRAFFIC);
        assertEquals(List.of("missed"), notes());
    }

    @Test
    void thePoolAndTheSharedConnectionFollowTheJdbcContract() throws Exception {
        DataSource pool = context.getBean(DataSource.class);
        assertSame(pool, pool.unwrap(DataSource.class));
        assertSame(pool, pool.unwrap(HikariDataSource.class));
        assertFalse(pool.isWrapperFor(List.class));
        assertThrows(SQLException.class, () -> pool.unwrap(List.class));
        Connection kept = waltz.submit(0, builder -> {
            Connection first = pool.getConnection();
            Connection second = pool.getConnection();
            assertEquals(2, new HashSet<>(List.of(first, second, first)).size());
            assertTrue(first.isWrapperFor(Connection.class) && first.isValid(5));
            assertSame(first, first.unwrap(Connection.class));
            Statement statement = first.createStatement();
            first.close();
            first.close();
            assertTrue(first.isClosed() && statement.isClosed() && !first.isValid(5));
            assertThrows(SQLException.class, first::createStatement);
            assertThrows(SQLClientInfoException.class, () -> first.setClientInfo("name", "value"));
            second.createStatement().execute("SELECT 1");
            assertThrows(IllegalTransactionStateException.class, pool::createConnectionBuilder);
            return second;
        }).value();
        assertTrue(kept.isClosed());
        assertThrows(SQLException.class, kept::createStatement);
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

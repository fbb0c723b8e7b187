package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.tracing.ScopedSpan;
import io.micrometer.tracing.Tracer;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.LockModeType;
import jakarta.persistence.PersistenceException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.hibernate.Cache;
import org.hibernate.Hibernate;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.engine.spi.TransactionCompletionCallbacks.BeforeCompletionCallback;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.health.contributor.Status;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import waltz.client.AbstractClientCallbacksForJDBC.ForbiddenJdbcCallException;
import waltz.client.Draft;
import waltz.client.WaltzClient;
import waltz.spring.Listeners.BeforeCommit;

/** {@code JpaTransactionManager} and Flyway on PostgreSQL, with health, metrics and traces. */
class JpaTest extends OnApplication {
    private Notes repository;
    private EntityManager entities;
    private EntityManagerFactory factory;

    @EnableAutoConfiguration
    static class Application {
    }

    @BeforeAll
    void start() {
        start(Application.class, "WALTZ_TEST_POSTGRES", "postgresql", "--logging.level.org.hibernate=off",
            "--spring.jpa.properties.hibernate.cache.use_query_cache=true",
            "--spring.jpa.properties.hibernate.javax.cache.missing_cache_strategy=create");
        assertInstanceOf(JpaTransactionManager.class, context.getBean(PlatformTransactionManager.class));
        repository = context.getBean(Notes.class);
        entities = context.getBean(EntityManager.class);
        factory = context.getBean(EntityManagerFactory.class);
    }

    /** Binds a persistence context to the thread, as Spring's interceptor does for a web request. */
    private void openInView(Runnable request) {
        try (EntityManager manager = factory.createEntityManager()) {
            TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(manager));
            request.run();
        } finally {
            TransactionSynchronizationManager.unbindResource(factory);
        }
    }

    @Override
    String rewrite() {
        return "ALTER TABLE note ALTER text TYPE VARCHAR(20) USING text || ''";
    }

    @Test
    void theQueryCacheKeepsNothingOfAStaleSnapshotOrBatch() {
        script.insert("kept");
        Supplier<Integer> count = () -> entities.createQuery("SELECT text FROM Note", String.class)
            .setHint("org.hibernate.cacheable", true).getResultList().size();
        for (boolean inApply : List.of(false, true)) {
            factory.getCache().unwrap(Cache.class).evictAllRegions();
            Runnable migration = migrationOnce();
            List<List<Integer>> insideAndOutside = new CopyOnWriteArrayList<>();
            script.step = text -> {
                migration.run();
                insideAndOutside.add(List.of(count.get(), onOtherThread(count)));
            };
            waltz.submit(0, inApply ? appending("") : builder -> {
                script.step.apply("");
                return null;
            });
            assertEquals(List.of(List.of(0, 1), List.of(1, 1)), insideAndOutside);
        }
    }

    @Test
    void aHandlerSavesAndLocksItsOwnEntities() throws Exception {
        SentMails mails = context.getBean(SentMails.class);
        List.of(1, 2).forEach(this::send);
        assertNull(failureOfJob((job, result) -> {
            mails.findById(1).orElseThrow();
            SentMail second = mails.findById(2).orElseThrow();
            second.copies = 20;
            onOtherThread(() -> jdbc.update("UPDATE sent SET copies = 5"));
            boundaries.required(() -> entities.find(SentMail.class, 1, LockModeType.PESSIMISTIC_WRITE).copies++);
            assertEquals(5, entities.find(SentMail.class, 2).copies);
            mails.save(second);
            assertEquals(20, entities.find(SentMail.class, 2).copies);
            jdbc.update("UPDATE sent SET copies = copies + 1 WHERE id = 2");
            assertEquals(21, entities.find(SentMail.class, 2).copies);
        }));
        assertEquals(List.of(6, 21), jdbc.queryForList("SELECT copies FROM sent ORDER BY id", Integer.class));
    }

    @Test
    void aHandlerLoadsLazilyAndStreamsFromItsSnapshot() throws Exception {
        SentMails mails = context.getBean(SentMails.class);
        List.of(1, 2, 3).forEach(this::send);
        assertNull(failureOfJob((job, result) -> {
            assertSame(entities.find(SentMail.class, 1), mails.findById(1).orElseThrow());
            List<SentMail> lazy = new ArrayList<>(List.of(mails.getReferenceById(2)));
            boundaries.required(() -> lazy.add(mails.getReferenceById(3)));
            onOtherThread(() -> jdbc.update("DELETE FROM sent"));
            lazy.forEach(Hibernate::initialize);
            assertEquals(List.of(3L, 3L, 3L), entities.createQuery("FROM SentMail", SentMail.class).getResultStream()
                .map(mail -> mails.count()).toList());
            entities.flush();
        }));
    }

    @Test
    void anEntityThatAHandlerDoesNotSaveIsNotDroppedSilently() throws Exception {
        send(1);
        String failure = failureOfJob((job, result) -> entities.find(SentMail.class, 1).copies++);
        assertTrue(failure.contains("WaltzTemplate.withoutSnapshot"), failure);
    }

    @Test
    void entitiesOfAFailedApplyAreNotKept() throws Exception {
        assertInstanceOf(ArithmeticException.class, failureOf(text -> {
            repository.saveAndFlush(new Note(-1, text));
            entities.persist(new Note(-2, text));
            throw new ArithmeticException();
        }));
    }

    @Test
    void hibernateCannotCommit() throws Exception {
        assertCausedBy(ForbiddenJdbcCallException.class, failureOf(text -> {
            repository.saveAndFlush(new Note(-1, text));
            entities.createNativeQuery("COMMIT").executeUpdate();
        }));
        assertCausedBy(ForbiddenJdbcCallException.class,
            failureOf(text -> factory.runInTransaction(own -> own.persist(new Note(-1, text)))));
    }

    @Test
    void eachTransactionOfABatchIsFlushedAndClearedByItself() throws Exception {
        List<Boolean> wasManaged = new CopyOnWriteArrayList<>();
        Note[] previous = {new Note()};
        script.step = text -> {
            wasManaged.add(entities.contains(previous[0]));
            previous[0] = repository.save(new Note(-text.length(), text));
        };
        // A client that starts late gets the transactions as one batch.
        context.stop();
        List<Long> ids;
        try (WaltzClient other = new WaltzClient(cluster.config())) {
            ids = Stream.of("aa", "b", "longer than the column allows", "ccc")
                .map(text -> other.append(0, new Draft(text)).join()).toList();
        }
        context.start();
        assertEquals(ids.get(2), script.failures.take().transactionId());
        assertEquals(List.of("aa", "b"), notes());
        assertTrue(wasManaged.size() > 2 && !wasManaged.contains(true), wasManaged.toString());
        script.step = text -> { };
    }

    @Test
    void anEntityThatADecisionChangesIsNotDroppedSilently() {
        repository.save(new Note(-1, "before"));
        assertThrows(PersistenceException.class,
            () -> waltz.submit(0, builder -> repository.findById(-1).orElseThrow().text = "changed"));
        assertEquals(List.of("before"), notes());
    }

    @Test
    void theSecondLevelCacheHidesNothingFromDecisionsAndApply() {
        repository.save(new Note(-1, "old"));
        Supplier<String> read = () -> entities.find(CachedNote.class, -1, Map.of()).text;
        read.get();
        jdbc.update("UPDATE note SET text = 'new'");
        assertEquals("old", read.get());
        assertEquals("new", waltz.submit(0, builder -> read.get()).value());
        jdbc.update("UPDATE note SET text = 'newer'");
        script.step = text -> script.insert(read.get());
        waltz.submit(0, appending("copy"));
        assertEquals(List.of("newer", "newer"), notes());
    }

    @Test
    void theSecondLevelCacheHidesNothingFromAHandler() throws Exception {
        repository.save(new Note(-2, "free"));
        Supplier<String> read = () -> entities.find(CachedNote.class, -2, Map.of()).text;
        read.get();
        jdbc.update("UPDATE note SET text = 'sold'");
        assertEquals("free", read.get());
        assertEquals("sold", inJob(result -> read.get()));
    }

    @Test
    void theSecondLevelCacheGetsAChangeOnlyWhenItsBatchCommits() {
        repository.save(new Note(-3, "old"));
        Supplier<String> read = () -> entities.find(CachedNote.class, -3, Map.of()).text;
        read.get();
        List<String> seen = new CopyOnWriteArrayList<>();
        script.step = text -> {
            if (text.equals("look")) {
                seen.add(onOtherThread(read));
            } else {
                entities.find(CachedNote.class, -3).text = text;
            }
        };
        waltz.append(0, groupOf("new", "look"));
        // Only the cache has the value now.
        jdbc.update("DELETE FROM note");
        seen.add(read.get());
        assertEquals(List.of("old", "new"), seen);
    }

    @Test
    void theHooksOfJpaAndSpringDataRunForEachTransactionOfABatch() {
        List<String> rows = Stream.of("a", "b", "c")
            .flatMap(text -> Stream.of(text + " domain 1", text + " updated 2", text + " completes 3")).toList();
        assertRowsOfAnyBatchSize(rows, text -> {
            Consumer<String> log = hook -> script.insert(text + " " + hook + " " + ((notes().size() - 1) % 3 + 1));
            Note note = new Note(-4, text);
            note.events = List.of(new BeforeCommit(() -> {
                log.accept("domain");
                Note managed = entities.find(Note.class, -4);
                managed.text = "changed";
                managed.onUpdate = () -> log.accept("updated");
            }));
            repository.save(note);
            // Envers writes its audit rows in such a callback.
            entities.unwrap(SessionImplementor.class).getTransactionCompletionCallbacks()
                .registerCallback((BeforeCompletionCallback) session -> {
                    log.accept("completes");
                    jdbc.update("DELETE FROM note WHERE id = -4");
                });
        });
    }

    @Test
    void openInViewNeitherFeedsTheDecisionNorHidesTheResult() {
        repository.save(new Note(-1, "old"));
        script.step = text -> repository.findById(-1).orElseThrow().text = text;
        openInView(() -> {
            Note cached = repository.findById(-1).orElseThrow();
            jdbc.update("UPDATE note SET text = 'new'");
            waltz.submit(0, builder -> appending(repository.findById(-1).orElseThrow().text + "er").decide(builder));
            assertEquals(List.of("old", "newer"), List.of(cached.text, repository.findById(-1).orElseThrow().text));
        });
    }

    @Test
    void openInViewRequestsThatHoldTheWholePoolSucceed() {
        CountDownLatch poolIsEmpty = new CountDownLatch(POOL_SIZE);
        concurrently(3 * POOL_SIZE, () -> openInView(() -> {
            repository.count();
            meet(poolIsEmpty);
            waltz.submit(0, appending("request"));
            assertTrue(repository.count() > 0);
        }));
        assertEquals(3 * POOL_SIZE, notes().size());
    }

    @Test
    void healthIsDownWhileTheNodesAreDead() throws Exception {
        HealthIndicator indicator = context.getBean("waltzHealthIndicator", HealthIndicator.class);
        until(() -> indicator.health().getStatus().equals(Status.UP));
        cluster.stopNodes();
        try {
            until(() -> indicator.health().getDetails().get("connected").equals(false));
            assertEquals(Status.DOWN, indicator.health().getStatus());
            assertNotNull(indicator.health().getDetails().get("problem"));
        } finally {
            cluster.startNodes();
        }
        until(() -> indicator.health().getStatus().equals(Status.UP));
    }

    @Test
    void metricsReachMicrometer() throws Exception {
        MeterRegistry registry = context.getBean(MeterRegistry.class);
        long id = waltz.submit(2, appending("counted")).transactionId().orElseThrow();
        until(() -> registry.find("waltz.client.partition.high.water.mark").tag("partition", "2").gauges().stream()
            .anyMatch(gauge -> gauge.value() == id + 1));
        until(() -> registry.find("waltz.client.submission.duration").functionTimers().stream()
            .anyMatch(timer -> timer.totalTime(TimeUnit.SECONDS) > 0));
        assertTrue(registry.get("waltz.client.commits").tag("kind", "submission").functionCounter().count() > 0);
        // The proxy around the pool does not hide it from Spring Boot's own metrics.
        String pool = context.getBean(HikariDataSource.class).getPoolName();
        assertEquals(POOL_SIZE, registry.get("hikaricp.connections.max").tag("pool", pool).gauge().value());
    }

    @Test
    void theTraceOfARequestContinuesInTheDecisionAndInApply() {
        Tracer tracer = context.getBean(Tracer.class);
        List<String> traces = new CopyOnWriteArrayList<>();
        script.step = text -> traces.add(tracer.currentSpan().context().traceId());
        ScopedSpan request = tracer.startScopedSpan("request");
        long id = waltz.submit(0, builder -> {
            traces.add(tracer.currentSpan().context().traceId());
            return appending("traced").decide(builder);
        }).transactionId().orElseThrow();
        request.end();
        String trace = request.context().traceId();
        assertEquals(List.of(trace, trace), traces);
        Map<String, String> labels = waltz.client().fetch(0, id).getLabels();
        assertTrue(labels.get("traceparent").contains(trace), labels.toString());
    }
}

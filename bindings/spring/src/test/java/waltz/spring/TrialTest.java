package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static waltz.spring.OnApplication.appending;
import static waltz.spring.OnApplication.assertCausedBy;
import static waltz.spring.OnApplication.concurrently;
import static waltz.spring.OnApplication.until;

import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.hibernate.Cache;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.Timeout;
import org.springframework.dao.DataIntegrityViolationException;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcUtils;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import waltz.client.AbstractClientCallbacksForJDBC.ForbiddenJdbcCallException;
import waltz.client.CallLimits;
import waltz.client.Decided;
import waltz.client.Decision;
import waltz.client.Draft;
import waltz.client.JobHandler;
import waltz.client.PartitionLocalLock;
import waltz.client.SqlKeyStore;
import waltz.client.Vault;
import waltz.client.Worker;
import waltz.client.WorkerOptions;
import waltz.spring.Listeners.AfterCommit;
import waltz.spring.Listeners.AfterRollback;

/** Trials with JPA and {@code JdbcTemplate} on PostgreSQL. */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@Timeout(300)
class TrialTest {
    private static final String TOO_LONG = "longer than the column allows";
    /** Code that is not warm yet is too slow to share a trial. */
    private static final int ROUNDS = 3;

    /** Supplies only the application. Many tests of that class expect decisions to run concurrently. */
    private final OnApplication app = new JpaTest();
    private WaltzTemplate waltz;
    private EntityManager entities;

    @BeforeAll
    void start() {
        app.start(JpaTest.Application.class, "WALTZ_TEST_POSTGRES", "postgresql", "--waltz.database.trials=true",
            "--waltz.database.owned-tables=note,voucher", "--waltz.database.generated-columns=note.id,voucher.id",
            "--logging.level.org.hibernate=off", "--spring.jpa.properties.hibernate.cache.use_query_cache=true",
            "--spring.jpa.properties.hibernate.javax.cache.missing_cache_strategy=create");
        waltz = app.waltz;
        entities = app.context.getBean(EntityManager.class);
        app.jdbc.execute("ALTER TABLE note ADD UNIQUE (text) DEFERRABLE INITIALLY DEFERRED");
    }

    @BeforeEach
    void reset() {
        app.reset();
        entities.getEntityManagerFactory().getCache().unwrap(Cache.class).evictAllRegions();
    }

    @AfterAll
    void stop() throws Exception {
        app.stop();
    }

    /** Queues the decisions behind one that waits, so that they can share a trial. */
    private List<CompletableFuture<?>> together(Decision<?>... decisions) {
        CompletableFuture<Void> queued = new CompletableFuture<>();
        waltz.submitAsync(0, CallLimits.DEFAULT, builder -> queued.join());
        List<CompletableFuture<?>> calls = new ArrayList<>();
        for (Decision<?> decision : decisions) {
            calls.add(waltz.submitAsync(0, CallLimits.DEFAULT, decision));
        }
        queued.complete(null);
        calls.forEach(call -> call.handle((result, error) -> null).join());
        return calls;
    }

    @Test
    void aCallerGetsSpringsExceptionForAStatementAFlushAndADeferredConstraint() {
        long last = waltz.submit(0, appending("taken")).transactionId().orElseThrow();
        assertThrows(DataIntegrityViolationException.class, () -> waltz.submit(0, appending(TOO_LONG)));
        assertThrows(DuplicateKeyException.class, () -> waltz.submit(0, appending("taken")));
        app.script.step = text -> entities.persist(new Note(-1, text));
        assertThrows(DataIntegrityViolationException.class, () -> waltz.submit(0, appending(TOO_LONG)));
        assertEquals(last, waltz.client().getHighWaterMark(0));
        assertEquals(List.of("taken"), app.notes());
    }

    @Test
    void hooksRunOnceAndOnlyAfterARealCommit() throws Exception {
        List<String> fired = new CopyOnWriteArrayList<>();
        app.script.step = text -> {
            app.context.publishEvent(new AfterCommit(() -> fired.add(app.notes().contains(text) ? text : "early")));
            app.script.insert(text);
        };
        together(appending("a"), appending("b"), builder -> {
            app.context.publishEvent(new AfterCommit(() -> fired.add("refused")));
            return appending(TOO_LONG).decide(builder);
        }, appending("c"));
        waltz.submit(0, appending("d"));
        assertEquals(List.of("a", "b", "c", "d"), fired.stream().sorted().toList());
    }

    @Test
    void aRollbackListenerOfADecisionRunsOutsideOfTheTrial() {
        assertThrows(ArithmeticException.class, () -> waltz.submit(0, builder -> {
            app.context.publishEvent(new AfterRollback(() -> waltz.submit(0, appending("audit"))));
            throw new ArithmeticException();
        }));
        assertEquals(List.of("audit"), app.notes());
    }

    @Test
    void cachesShowNoStaleRowsAndLeakNoTriedOnes() {
        app.jdbc.update("INSERT INTO note VALUES (-1, '')");
        Supplier<String> find = () -> entities.find(CachedNote.class, -1).text;
        Supplier<String> query = () -> entities.createQuery("SELECT text FROM CachedNote", String.class)
            .setHint("org.hibernate.cacheable", true).getSingleResult();
        Runnable cachesHaveCommittedRow = () -> {
            assertEquals(app.notes(), List.of(find.get()));
            assertEquals(app.notes(), List.of(query.get()));
        };
        cachesHaveCommittedRow.run();
        app.script.step = text -> entities.find(CachedNote.class, -1).text = text;
        Decision<Void> extend = builder -> {
            assertEquals(find.get(), query.get());
            concurrently(1, cachesHaveCommittedRow);
            return appending(find.get() + "x").decide(builder);
        };
        for (int round = 0; round < ROUNDS; round++) {
            together(extend, extend, extend).forEach(CompletableFuture::join);
        }
        assertThrows(DataIntegrityViolationException.class, () -> waltz.submit(0, builder -> {
            builder.set(new Draft("tried").followedBy(new Draft(TOO_LONG)));
            return null;
        }));
        cachesHaveCommittedRow.run();
        assertEquals("xxx".repeat(ROUNDS), find.get());
    }

    @Test
    void noDecisionSeesAGeneratedKeyThatIsRolledBack() {
        app.jdbc.execute("CREATE TABLE voucher (id UUID PRIMARY KEY)");
        Supplier<UUID> key = () -> app.jdbc.queryForObject("SELECT id FROM voucher", UUID.class);
        app.script.step = text -> entities.persist(text.isEmpty() ? new Voucher() : new Note(-1, text));
        for (int round = 0; round < 3 * ROUNDS; round++) {
            app.jdbc.update("DELETE FROM voucher");
            Object seen = together(appending(""), builder -> key.get(), appending(TOO_LONG)).get(1).join();
            assertEquals(key.get(), ((Decided<?>) seen).value());
        }
    }

    @Test
    void aDecisionCannotWriteOrWait() {
        app.jdbc.update("INSERT INTO note VALUES (-1, 'before')");
        List<Decision<?>> writes = List.of(builder -> entities.find(Note.class, -1).text = "changed",
            builder -> app.jdbc.update("DELETE FROM note"));
        writes.forEach(write -> assertCausedBy(ForbiddenJdbcCallException.class,
            assertThrows(RuntimeException.class, () -> waltz.submit(0, write))));
        assertThrows(IllegalTransactionStateException.class,
            () -> waltz.submit(0, builder -> waltz.submit(1, appending("nested"))));
        assertEquals(List.of("before"), app.notes());
    }

    @Test
    void aDecisionThatReadsAnotherDataSourceIsProtectedByItsLocks() {
        JdbcTemplate other = new JdbcTemplate(app.context.getBean("other", DataSource.class));
        app.script.insert("");
        app.script.step = text -> app.jdbc.update("UPDATE note SET text = ?", text);
        Decision<Void> extend = builder -> {
            app.notes();
            builder.set(new Draft(other.queryForObject("SELECT text || 'x' FROM note", String.class))
                .writeLock(new PartitionLocalLock("note", 0)));
            return null;
        };
        for (int round = 0; round < ROUNDS; round++) {
            together(extend, extend).forEach(CompletableFuture::join);
        }
        assertEquals(List.of("xx".repeat(ROUNDS)), app.notes());
    }

    @Test
    void openInViewRequestsAndTheVaultShareThePoolsLastConnection() throws SQLException {
        DataSource pool = app.jdbc.getDataSource();
        Vault vault = waltz.client().vault(new SqlKeyStore(pool));
        EntityManagerFactory factory = app.context.getBean(EntityManagerFactory.class);
        List<Connection> taken = new ArrayList<>();
        try {
            while (taken.size() < OnApplication.POOL_SIZE - 1) {
                taken.add(pool.getConnection());
            }
            concurrently(4, () -> {
                try (EntityManager view = factory.createEntityManager()) {
                    TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(view));
                    assertNull(view.find(Note.class, -1));
                    waltz.submit(0, builder -> {
                        String person = "person " + app.notes().size();
                        vault.encrypt(person, new byte[1]);
                        return appending(person).decide(builder);
                    });
                }
            });
        } finally {
            taken.forEach(JdbcUtils::closeConnection);
        }
        assertEquals(4, app.notes().size());
    }

    @Test
    void aFinalDecisionOfAJobHasASpringTransaction() throws Exception {
        CompletableFuture<List<String>> afterCommit = new CompletableFuture<>();
        JobHandler handler = (job, result) -> job.finishWith(builder -> {
            app.context.publishEvent(new AfterCommit(() -> afterCommit.complete(app.notes())));
            return appending("after " + app.notes().get(0)).decide(builder);
        });
        WorkerOptions options = new WorkerOptions("finish").events("ordered");
        try (Worker worker = waltz.client().worker(options, WaltzTemplate.withoutSnapshot(handler))) {
            waltz.append(1, new Draft("order").event("ordered"));
            until(afterCommit::isDone);
        }
        assertEquals(List.of("order", "after order"), afterCommit.join());
    }
}

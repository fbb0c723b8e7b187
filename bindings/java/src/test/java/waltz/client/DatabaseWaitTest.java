package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.MethodSource;

/** Deadlines, interrupts and closing end a wait for the database. Each driver is aborted in its own way. */
@ParameterizedClass
@MethodSource("serverDrivers")
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class DatabaseWaitTest extends OnDatabaseServer {
    private static final CallLimits SHORT = CallLimits.of(Duration.ofMillis(500));

    private final AtomicInteger executions = new AtomicInteger();

    private String count(TransactionBuilder builder) throws SQLException {
        return inSnapshot(builder, COUNT);
    }

    /** A decision whose first execution finds its connection silent. */
    private Decision<String> silenced(Runnable beforeQuery) {
        return builder -> {
            try (Connection rows = callbacks.snapshot(builder)) {
                if (executions.incrementAndGet() == 1) {
                    proxy.silence();
                    beforeQuery.run();
                }
                return execute(rows, COUNT);
            }
        };
    }

    private Connection lockTable() throws SQLException {
        Connection holder = connectDirectly();
        holder.setAutoCommit(false);
        execute(holder, isPostgres() ? "LOCK account" : "LOCK TABLES account WRITE");
        return holder;
    }

    @Test
    void aDeadlineEndsTheWaitOnASilentConnection() {
        assertThrows(ClientTimeoutException.class, () -> service.submitAndWait(0, SHORT, silenced(() -> { })));
        assertEquals("1", service.submitAndWait(0, this::count).value());
    }

    @Test
    void anInterruptEndsTheWaitOnASilentConnection() {
        Thread caller = Thread.currentThread();
        Decision<String> interrupted =
            silenced(() -> CompletableFuture.delayedExecutor(100, TimeUnit.MILLISECONDS).execute(caller::interrupt));
        Exception error = assertThrows(WaltzClientRuntimeException.class, () -> service.submitAndWait(0, interrupted));
        assertTrue(Thread.interrupted());
        assertInstanceOf(InterruptedException.class, error.getCause());
        assertEquals("1", service.submitAndWait(0, this::count).value());
    }

    @Test
    void aDeadlineEndsTheWaitForThePool() throws SQLException {
        pool.setConnectionTimeout(TimeUnit.HOURS.toMillis(1));
        try (Connection only = pool.getConnection()) {
            assertThrows(ClientTimeoutException.class, () -> service.submitAndWait(0, SHORT, this::count));
        }
        assertEquals("1", service.submitAndWait(0, this::count).value());
    }

    @Test
    void aCancelledDecisionLeavesNoSessionWaitingForALock() throws Exception {
        assumeTrue(isPostgres(), "MySQL notices by itself that the client is gone");
        try (Connection holder = lockTable()) {
            CompletableFuture<?> decided = service.submit(0, this::count);
            until(this::isLockAwaited);
            decided.cancel(false);
            until(() -> !isLockAwaited());
        }
    }

    @Test
    void closingEndsTheWaitsOfADecisionAndOfApply() throws Exception {
        CountDownLatch began = new CountDownLatch(1);
        pool.setMaximumPoolSize(2);
        try (Connection holder = lockTable()) {
            CompletableFuture<?> decided = service.submit(1, builder -> {
                began.countDown();
                return count(builder);
            });
            began.await();
            append(0, "deposit");
            until(() -> pool.getHikariPoolMXBean().getActiveConnections() == 2);
            service.close(Duration.ZERO);
            failure(ClientClosedException.class, decided);
        }
        assertEquals("0", execute("SELECT balance FROM account"));
    }

    @Test
    void aDecisionOnASilentConnectionIsExecutedAgain() {
        assumeLongRun();
        assertEquals("1", service.submitAndWait(0, silenced(() -> { })).value());
        assertEquals(2, executions.get());
    }

    @Test
    void aPoolOfSilentConnectionsIsReplacedAtOnce() throws Exception {
        assumeLongRun();
        // Validating each of them would outlast this test.
        pool.setMaximumPoolSize(30);
        Connection[] all = new Connection[pool.getMaximumPoolSize()];
        for (int index = 0; index < all.length; index++) {
            all[index] = pool.getConnection();
        }
        for (Connection connection : all) {
            connection.close();
        }
        proxy.silence();
        assertEquals("1", service.submit(0, this::count).join().value());
    }

    @Test
    void aLongStatementOnThePoolsOnlyConnectionFinishes() {
        assumeLongRun();
        service.submitAndWait(0, builder -> {
            assertEquals(1, executions.incrementAndGet());
            return inSnapshot(builder, isPostgres() ? "SELECT pg_sleep(12)" : "SELECT SLEEP(12)");
        });
    }
}

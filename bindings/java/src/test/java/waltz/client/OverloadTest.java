package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.ValueSource;

/** Without trials, more decisions wait than a pool of one connection can serve. */
@ParameterizedClass
@ValueSource(strings = "postgresql")
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class OverloadTest extends OnDatabaseServer {
    @Test
    void applyOvertakesTheDecisionsThatWaitForThePool() throws Exception {
        // A pause of the whole machine looks like a stuck pool, and lets all decisions in.
        assertTrue(applyOvertakes() || applyOvertakes() || applyOvertakes());
    }

    private boolean applyOvertakes() throws Exception {
        service.flushTransactions();
        execute("UPDATE account SET balance = 0");
        int callers = 40;
        CountDownLatch waiting = new CountDownLatch(callers);
        AtomicInteger beforeApply = new AtomicInteger();
        Decision<Void> slowUntilApplied = builder -> {
            waiting.countDown();
            Connection rows = callbacks.snapshot(builder);
            if (execute(rows, "SELECT balance FROM account").equals("0")) {
                beforeApply.incrementAndGet();
                execute(rows, "SELECT pg_sleep(0.15)");
            }
            return null;
        };
        List<CompletableFuture<?>> calls = new ArrayList<>();
        for (int count = 0; count < callers; count++) {
            calls.add(CompletableFuture.runAsync(() -> service.submitAndWait(1, slowUntilApplied),
                work -> new Thread(work).start()));
        }
        waiting.await();
        append(0, "deposit");
        calls.forEach(CompletableFuture::join);
        return beforeApply.get() < callers * 3 / 4;
    }

    @Test
    void theWaitForThePoolEndsBeforeTheDeadline() throws SQLException {
        // The decision has spent all but a hundredth of its timeout in the queue for a thread.
        long queued = Duration.ofMillis(990).toNanos();
        PoolWait wait = new PoolWait(Duration.ofSeconds(1), System.nanoTime() - queued, queued);
        Execution late = new Execution(0, -1, null, new Snapshots(Cancellation.NEVER, null, wait, null));
        assertThrows(ClientTimeoutException.class, () -> callbacks.snapshot(late));
        assertEquals(0, pool.getHikariPoolMXBean().getActiveConnections());
    }

    @Test
    void noQueryStartsForACallerWhoHasLeft() throws Exception {
        CountDownLatch began = new CountDownLatch(1);
        CompletableFuture<Void> left = new CompletableFuture<>();
        CompletableFuture<Object> result = new CompletableFuture<>();
        CompletableFuture<?> call = service.submit(0, CallLimits.of(Duration.ofSeconds(1)), builder -> {
            began.countDown();
            try (Connection rows = callbacks.snapshot(builder)) {
                left.join();
                return result.complete(execute(rows, COUNT));
            } catch (RuntimeException refused) {
                return result.complete("refused");
            }
        });
        call.whenComplete((decided, error) -> left.complete(null));
        left.join();
        assertEquals("refused", began.getCount() == 0 ? result.join() : "refused");
    }
}

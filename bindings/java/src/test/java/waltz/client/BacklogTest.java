package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Phaser;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** Work that is collected and shares threads behaves as if each item had gone to the pool by itself. */
class BacklogTest {
    private final Threads threads = new Threads(getClass());

    /** Collects the items and starts them, on a thread that ends as the client's does. */
    private void runTogether(int poolSize, List<Runnable> items, CompletableFuture<?> untilClosing) {
        Threads.Pool pool = threads.pool("waltz-test", poolSize);
        threads.loop("waltz-collector", new Runnable() {
            @Override
            public void run() {
                Backlog backlog = new Backlog(pool, this, count -> null);
                items.forEach(backlog::add);
                backlog.start();
                untilClosing.join();
                backlog.close();
            }
        });
    }

    @Test
    void itemsThatWaitForEachOtherGetAThreadEach() throws Exception {
        Phaser meeting = new Phaser(5);
        CompletableFuture<Void> met = new CompletableFuture<>();
        runTogether(4, Collections.nCopies(4, meeting::arriveAndAwaitAdvance), met);
        meeting.awaitAdvanceInterruptibly(meeting.arrive(), 30, TimeUnit.SECONDS);
        met.complete(null);
        threads.end();
    }

    @Test
    void anInterruptDoesNotReachTheNextItem() throws Exception {
        CompletableFuture<Boolean> isInterrupted = new CompletableFuture<>();
        Runnable interrupting = () -> Thread.currentThread().interrupt();
        runTogether(1, List.of(interrupting, () -> isInterrupted.complete(Thread.interrupted())), isInterrupted);
        assertFalse(isInterrupted.get(30, TimeUnit.SECONDS));
        threads.end();
    }

    @Test
    void closingRunsAllThatIsLeft() throws Exception {
        AtomicInteger runs = new AtomicInteger();
        runTogether(2, Collections.nCopies(100_000, runs::incrementAndGet), CompletableFuture.completedFuture(null));
        threads.end();
        assertEquals(100_000, runs.get());
    }
}

package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.LongStream;

/** Waits on virtual threads in several ways. It hangs if a waiting thread occupies the only carrier thread. */
final class VirtualThreadProgram {
    private static final Duration FOREVER = Duration.ofHours(1);

    private final ExecutorService virtual = Executors.newVirtualThreadPerTaskExecutor();
    private final TestCluster cluster = new TestCluster(4, 1).withoutChecks();
    private final WaltzClient client = new WaltzClient(cluster.config());

    private VirtualThreadProgram() {
    }

    public static void main(String[] arguments) throws Exception {
        VirtualThreadProgram program = new VirtualThreadProgram();
        program.manyWaitAtOnce();
        System.out.println("many threads have waited at once");
        OnCluster.until(() -> Thread.getAllStackTraces().keySet().stream()
            .noneMatch(thread -> thread.getName().equals("waltz-waker")));
        System.out.println("the idle waker thread has ended");
        program.shortTimeoutsLoseNothing();
        System.out.println("short timeouts have lost nothing");
        program.interruptsAndClosingEndWaits();
    }

    /** Starts a virtual thread, and returns once it has parked. */
    private <T> Future<T> parked(Callable<T> wait) throws Exception {
        CompletableFuture<Thread> started = new CompletableFuture<>();
        Future<T> result = virtual.submit(() -> {
            started.complete(Thread.currentThread());
            return wait.call();
        });
        Thread thread = started.get();
        OnCluster.until(() -> thread.getState() == Thread.State.TIMED_WAITING || result.isDone());
        return result;
    }

    private void manyWaitAtOnce() throws Exception {
        List<Future<Long>> waiting = new ArrayList<>();
        for (int count = 0; count < 20; count++) {
            Feed feed = client.feed(FeedOptions.partition(0));
            waiting.add(parked(() -> feed.iterator().next().transactionId));
            waiting.add(parked(() -> {
                client.awaitApplied(0, 0, FOREVER);
                return client.getApplied(0).orElseThrow();
            }));
        }
        virtual.submit(() -> {
            client.submit(new TextContext("x"));
            client.flushTransactions();
            return client.submitAndWait(1, OnCluster.appending("x"));
        }).get();
        for (Future<Long> result : waiting) {
            assertEquals(0, result.get());
        }
    }

    private void shortTimeoutsLoseNothing() throws Exception {
        int count = 200;
        Feed feed = client.feed(FeedOptions.partition(2));
        Future<List<Long>> read = virtual.submit(() -> {
            List<Long> ids = new ArrayList<>();
            while (!ids.contains(count - 1L)) {
                feed.poll(Duration.ofNanos(200_000)).forEach(transaction -> ids.add(transaction.transactionId));
            }
            return ids;
        });
        for (int number = 0; number < count; number++) {
            client.append(2, new Draft("x")).join();
        }
        assertEquals(LongStream.range(0, count).boxed().toList(), read.get());
    }

    private void interruptsAndClosingEndWaits() throws Exception {
        Feed feed = client.feed(FeedOptions.partition(3));
        CompletableFuture<Boolean> staysInterrupted = new CompletableFuture<>();
        parked(() -> {
            assertThrows(WaltzClientRuntimeException.class, () -> feed.poll(FOREVER));
            return staysInterrupted.complete(Thread.interrupted());
        }).cancel(true);
        assertEquals(true, staysInterrupted.get());

        Future<List<Transaction>> polling = parked(() -> feed.poll(FOREVER));
        feed.close();
        assertNull(polling.get());
        virtual.submit(() -> {
            client.close();
            Thread.currentThread().interrupt();
            cluster.close();
        }).get();
    }
}

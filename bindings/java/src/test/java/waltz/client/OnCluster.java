package waltz.client;

import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CountDownLatch;
import java.util.function.IntConsumer;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Timeout;

/** Gives each test a cluster and a client, and checks afterwards that no thread or native object has leaked. */
@Timeout(300)
abstract class OnCluster {
    static final PartitionLocalLock ACCOUNT = new PartitionLocalLock("account", 7);
    static final PartitionLocalLock UNRELATED = new PartitionLocalLock("unrelated", 0);
    private static final boolean IS_LONG_RUN = "1".equals(System.getenv("WALTZ_TEST_LONG"));

    final long held = Native.held();
    /** Most tests make mistakes on purpose, or count the calls of their code. The others ask for the checks. */
    final TestCluster cluster = new TestCluster(4, 1).withoutChecks();
    final WaltzClient client = new WaltzClient(cluster.config());

    @AfterEach
    void nothingIsLeft() throws Exception {
        client.close();
        cluster.close();
        until(() -> Thread.getAllStackTraces().keySet().stream().noneMatch(it -> it.getName().startsWith("waltz-")));
        while (Native.held() != held) {
            // Callbacks and key stores release their native objects when they are collected.
            System.gc();
            Thread.sleep(5);
        }
    }

    /** An annotation would skip the method that closes this test's cluster. */
    static void assumeLongRun() {
        assumeTrue(IS_LONG_RUN, "only in a long run");
    }

    /** The arguments of a parameterized class. */
    static Stream<String> drivers(List<String> inEveryRun, List<String> inLongRun) {
        return Stream.concat(inEveryRun.stream(), IS_LONG_RUN ? inLongRun.stream() : Stream.empty());
    }

    static void until(Callable<Boolean> condition) throws Exception {
        while (!condition.call()) {
            Thread.sleep(5);
        }
    }

    static <T> T failure(Class<T> kind, CompletableFuture<?> future) {
        return assertInstanceOf(kind, assertThrows(CompletionException.class, future::join).getCause());
    }

    static double metric(WaltzClient measured, String name) {
        return measured.getMetrics().stream().filter(metric -> metric.name().equals(name))
            .flatMap(metric -> metric.samples().stream()).mapToDouble(Metric.Sample::value).sum();
    }

    /** Starts each call, with its number, on a thread of its own. */
    static List<CompletableFuture<Void>> onThreads(int count, IntConsumer call) {
        return IntStream.range(0, count).mapToObj(
            number -> CompletableFuture.runAsync(() -> call.accept(number), work -> new Thread(work).start())).toList();
    }

    /** Makes calls while a decision on the entity "a" blocks, so that they wait for the same round. */
    static void inOneQueue(Entities<?, String> entities, int count, IntConsumer call) throws Exception {
        CountDownLatch isBlocking = new CountDownLatch(1);
        CompletableFuture<Void> areWaiting = new CompletableFuture<>();
        List<CompletableFuture<Void>> calls = new ArrayList<>(onThreads(1, number -> entities.decide("a", state -> {
            isBlocking.countDown();
            return Changes.none(areWaiting.join());
        })));
        isBlocking.await();
        calls.addAll(onThreads(count, call));
        until(() -> Thread.getAllStackTraces().values().stream().filter(OnCluster::waitsForEntities).count() > count);
        areWaiting.complete(null);
        calls.forEach(CompletableFuture::join);
    }

    private static boolean waitsForEntities(StackTraceElement[] stack) {
        return stack.length > 0 && stack[0].getClassName().equals(Native.class.getName())
            && List.of(stack).stream().anyMatch(frame -> frame.getMethodName().startsWith("decide"));
    }

    /** A decision that appends a text without locks. */
    static Decision<Void> appending(String text) {
        return builder -> {
            builder.set(new Draft(text));
            return null;
        };
    }

    /** Like {@link #appending}, for a decision that has read. Nobody writes its lock. */
    static Decision<Void> appendingWithLock(String text) {
        return builder -> {
            builder.set(new Draft(text).readLock(UNRELATED));
            return null;
        };
    }

    /** The options of a database that applies everything, and does not try decisions. */
    static JdbcOptions untried() {
        return new JdbcOptions().events("*").withoutTrials();
    }

    long append(int partition, String text) {
        return client.append(partition, new Draft(text)).join();
    }

    List<String> read(FeedOptions options) {
        List<String> texts = new ArrayList<>();
        client.feed(options.untilNow()).forEach(one -> texts.add(one.getTransactionData(Serializer.UTF_8)));
        return texts;
    }
}

package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Supplier;
import java.util.logging.Level;
import java.util.logging.Logger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** What a client's threads inherit, and what interrupts and closing do. */
class LifecycleTest extends OnCluster {
    private static <T> T withContextLoader(ClassLoader loader, Supplier<T> code) {
        ClassLoader before = Thread.currentThread().getContextClassLoader();
        Thread.currentThread().setContextClassLoader(loader);
        try {
            return code.get();
        } finally {
            Thread.currentThread().setContextClassLoader(before);
        }
    }

    /** Throws a checked exception without declaring it, as Kotlin and Lombok do. */
    @SuppressWarnings("unchecked")
    private static <E extends Throwable> boolean throwUndeclared(Throwable error) throws E {
        throw (E) error;
    }

    @Test
    void closeWaitsForWhatIsInFlight() {
        try (WaltzClient writer = new WaltzClient(cluster.config(Map.of("client.max_outstanding", 1)))) {
            IntStream.range(0, 5).forEach(number -> writer.submit(0, appending("decision")));
            IntStream.range(0, 10).forEach(number -> writer.append(1, new Draft("append")));
        }
        assertEquals(List.of(4L, 9L), List.of(client.getHighWaterMark(0), client.getHighWaterMark(1)));
    }

    @Test
    void closeWarnsOfWhatItGivesUp() {
        List<String> logged = new CopyOnWriteArrayList<>();
        Logger logger = Logger.getLogger("waltz");
        Level level = logger.getLevel();
        logger.setLevel(Level.WARNING);
        logger.setFilter(line -> !logged.add(line.getMessage()));
        try {
            client.flushTransactions();
            cluster.suspendFeeds();
            CompletableFuture<Long> append = client.append(0, new Draft("x"));
            client.close(Duration.ofMillis(50));
            assertTrue(append.isCompletedExceptionally());
        } finally {
            logger.setFilter(null);
            logger.setLevel(level);
        }
        assertTrue(logged.stream().anyMatch(line -> line.contains("closes with 1 appends")), logged.toString());
    }

    @Test
    void threadsGetTheContextClassLoaderOfTheConstructingThread() {
        ClassLoader application = new ClassLoader(getClass().getClassLoader()) { };
        try (WaltzClient service = withContextLoader(application, () -> new WaltzClient(cluster.config()))) {
            var decided = withContextLoader(ClassLoader.getPlatformClassLoader(),
                () -> service.submit(0, builder -> Thread.currentThread().getContextClassLoader()));
            assertSame(application, decided.join().value());
        }
    }

    @Test
    void aContextClassLoaderThatCannotSeeTheApplicationIsNotPassedOn() {
        CompletableFuture<ClassLoader> seen = new CompletableFuture<>();
        InMemoryCallbacks callbacks = new InMemoryCallbacks();
        callbacks.onApply = transaction -> seen.complete(Thread.currentThread().getContextClassLoader());
        append(0, "x");
        try (WaltzClient service = withContextLoader(
            ClassLoader.getPlatformClassLoader(), () -> new WaltzClient(callbacks, cluster.config()))) {
            assertSame(InMemoryCallbacks.class.getClassLoader(), seen.join());
        }
    }

    @Test
    void aPoolThreadDoesNotInheritTheThreadLocalsOfTheCallerThatStartsIt() throws InterruptedException {
        Threads threads = new Threads(getClass());
        InheritableThreadLocal<String> user = new InheritableThreadLocal<>();
        user.set("ada");
        assertNull(CompletableFuture.supplyAsync(user::get, threads.pool("waltz-test", 1)).join());
        threads.end();
    }

    @Test
    void anInterruptEndsTheWaitForAPermit() {
        try (WaltzClient service = new WaltzClient(cluster.config(Map.of("client.maxConcurrentTransactions", 1)))) {
            service.flushTransactions();
            cluster.suspendFeeds();
            service.submit(new TextContext("first"));
            Thread.currentThread().interrupt();
            assertThrows(WaltzClientRuntimeException.class, () -> service.submit(new TextContext("second")));
            assertTrue(Thread.interrupted());
            cluster.resumeFeeds();
        }
        assertEquals(List.of("first"), read(FeedOptions.partition(0)));
    }

    @Test
    void submitReportsACheckedExceptionOfAContext() {
        Throwable thrown = assertThrows(WaltzClientRuntimeException.class, () -> client.submit(new TextContext("x") {
            @Override
            public boolean execute(TransactionBuilder builder) {
                return throwUndeclared(new IOException());
            }
        }));
        assertInstanceOf(IOException.class, thrown.getCause());
    }

    @Test
    void theDefaultsOfPropertiesAreSettings() {
        Properties defaults = new Properties();
        defaults.putAll(Map.of("client.log", "orders", "client.server", "default:7400"));
        Properties properties = new Properties(defaults);
        properties.put("client.server", "own:7400");
        assertEquals(Map.of("log", "orders", "server", "own:7400"), new WaltzClientConfig(properties).settings());
    }
}

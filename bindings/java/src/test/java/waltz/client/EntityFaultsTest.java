package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static waltz.client.Sums.add;

import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Decisions on entities under contention, at limits, and with changes that an entity can't take. */
class EntityFaultsTest extends OnCluster {
    private static final PartitionLocalLock ADA = new PartitionLocalLock("wallet", "ada");

    private final Entities<Long, String> wallets = client.entities(new Sums.Wallets(), 1);
    private final AtomicInteger runs = new AtomicInteger();

    /** Its state is the length of its changes, which may be any JSON. */
    private static final class Lengths extends Sums {
        Lengths() {
            super("length");
        }

        @Override
        public Long apply(Long sum, String change) {
            return sum + change.length();
        }
    }

    /** Stands for the time that an application's code takes. */
    private static void work(int millis) {
        LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(millis));
    }

    /** Runs an action while other threads keep adding 1 to Ada's wallet, and returns how much they have added. */
    private static int whileBusy(Entities<Long, String> rivals, int threads, Executable action) throws Throwable {
        AtomicBoolean isOver = new AtomicBoolean();
        AtomicInteger added = new AtomicInteger();
        List<CompletableFuture<Void>> busy = onThreads(threads, number -> {
            while (!isOver.get()) {
                add(rivals, "ada", 1);
                added.incrementAndGet();
            }
        });
        try {
            until(() -> added.get() > 0 || busy.get(0).isDone());
            action.execute();
        } finally {
            isOver.set(true);
            busy.forEach(CompletableFuture::join);
        }
        return added.get();
    }

    @Test
    void applyDoesNotRefuseOnAStaleState() {
        try (WaltzClient other = new WaltzClient(cluster.config())) {
            Entities<Long, String> elsewhere = other.entities(new Sums.Wallets(), 1);
            for (int round = 0; round < 100; round++) {
                add(wallets, "ada", 5);
                assertEquals(0, add(elsewhere, "ada", -5));
            }
        }
    }

    @Test
    void aRefusalByApplyHasItsMessageAndItsException() {
        add(wallets, "ada", 5);
        Exception refusal = assertThrows(IllegalArgumentException.class, () -> add(wallets, "ada", -7));
        assertTrue(refusal.getMessage().contains("overdrawn by 2") && !refusal.getMessage().contains("JSON"),
            refusal.getMessage());
        assertEquals("overdrawn by 2", assertInstanceOf(ArithmeticException.class, refusal.getCause()).getMessage());
        assertEquals(5, wallets.read("ada"));
    }

    @Test
    void aSlowDecisionGetsItsTurnAgainstAFastRival() throws Throwable {
        try (WaltzClient rival = new WaltzClient(cluster.config())) {
            int added = whileBusy(rival.entities(new Sums.Wallets(), 1), 1, () -> wallets.decide("ada", balance -> {
                assertTrue(runs.incrementAndGet() < 30, "the decision keeps losing");
                work(50);
                return Changes.of(List.of("1000"), null);
            }));
            assertEquals(1000 + added, wallets.read("ada"));
        }
    }

    @Test
    void jobsGetTheirTurnOnABusyEntity() throws Throwable {
        client.worker(new WorkerOptions("credit").events("paid"), (job, result) -> {
            runs.incrementAndGet();
            add(wallets.within(job), "ada", 1_000_000);
            work(40);
        });
        int added = whileBusy(wallets, 4, () -> {
            IntStream.range(0, 10).forEach(job -> client.append(0, new Draft("").event("paid")).join());
            until(() -> wallets.read("ada") >= 10_000_000 || runs.get() >= 100);
            assertTrue(runs.get() < 100, "the jobs keep losing");
        });
        assertEquals(10_000_000 + added, wallets.read("ada"));
    }

    @Test
    void aChangeThatIsNestedTooDeeplyIsRefused() {
        Entities<Long, String> lengths = client.entities(new Lengths(), 1);
        List<String> nested = List.of("[".repeat(600) + "]".repeat(600));
        assertThrows(IllegalArgumentException.class, () -> lengths.decide("a", sum -> Changes.of(nested, null)));
        assertEquals(0, lengths.read("a"));
    }

    @Test
    void aStateThatCannotBeCopiedIsNotCommittedAndCanBeRepaired() {
        Entities<Long, String> fragile = client.entities(new Sums("wallet") {
            @Override
            public Long copy(Long sum) {
                return sum == 13 ? copy(sum) + 1 : sum;
            }
        }, 1);
        add(fragile, "ada", 1);
        Exception refusal = assertThrows(IllegalArgumentException.class, () -> add(fragile, "ada", 12));
        assertTrue(refusal.getMessage().contains("StackOverflowError"), refusal.getMessage());
        assertEquals(1, fragile.read("ada"));

        long id = client.append(0, new Draft("12").appendLock(ADA).label("key.0", "ada")).join();
        assertEquals(id, assertThrows(UnreadableException.class, () -> fragile.read("ada")).transactionId);
        fragile.repair("ada", id, List.of("11"), "13 can't be copied");
        assertEquals(12, fragile.read("ada"));
    }

    @Test
    void aTagAloneIsNoChangeAndABareLockBlocksTheEntity() {
        add(wallets, "ada", 1);
        client.append(0, new Draft("500").event("points-earned").tag(ADA)).join();
        assertEquals(1, wallets.read("ada"));
        assertEquals(1, client.entities(new Sums.Wallets(), 1).read("ada"));
        long id = client.append(0, new Draft("500").appendLock(ADA)).join();
        assertEquals(id, assertThrows(UnreadableException.class, () -> wallets.read("ada")).transactionId);
    }

    @Test
    void aRoundThatIsOverTheRecordLimitIsSplit(@TempDir Path folder) throws Exception {
        try (RealNode node = new RealNode(folder, "--max-record=65536");
            WaltzClient limited = RealNode.connect(node.address)) {
            Entities<Long, String> lengths = limited.entities(new Lengths(), 1);
            List<String> kilobyte = List.of("\"" + "x".repeat(998) + "\"");
            inOneQueue(lengths, 200, number -> lengths.decide("a", sum -> Changes.of(kilobyte, null)));
            assertEquals(200_000, lengths.read("a"));
        }
    }

    @Test
    void readsAmongRefusalsRunAFewTimesEach() throws Exception {
        inOneQueue(wallets, 200, number -> {
            Runnable call = () -> wallets.decide("a", balance -> {
                runs.incrementAndGet();
                return number % 2 == 0 ? Changes.none(balance) : Changes.of(List.of("-1"), balance);
            });
            if (number % 2 == 0) {
                call.run();
            } else {
                assertThrows(IllegalArgumentException.class, call::run);
            }
        });
        assertTrue(runs.get() <= 3 * 200, runs + " runs");
    }

    @Test
    void aCallBeyondTheLimitIsRefusedAtOnce() throws Exception {
        try (WaltzClient limited = new WaltzClient(cluster.config(Map.of("client.max_pending", 10)))) {
            Entities<Long, String> accounts = limited.entities(new Sums("account"), 1);
            CompletableFuture<Void> isRefused = new CompletableFuture<Void>().orTimeout(30, TimeUnit.SECONDS);
            onThreads(12, number -> {
                try {
                    accounts.decide("a", sum -> Changes.none(isRefused.join()));
                } catch (UnavailableException refusal) {
                    isRefused.complete(null);
                }
            }).forEach(CompletableFuture::join);
            assertTrue(isRefused.isDone());
        }
    }

    @ParameterizedTest
    @ValueSource(ints = {150, 1000})
    void namedDecisionsDoNotScanThePartition(int transactions, @TempDir Path folder) throws Exception {
        CompletableFuture<Integer> port = new CompletableFuture<>();
        try (SilencingProxy proxy = new SilencingProxy(port::join);
            RealNode node = new RealNode(folder, "--advertise=127.0.0.1:" + proxy.port())) {
            port.complete(Integer.valueOf(node.address.split(":")[1]));
            try (WaltzClient connected = RealNode.connect("127.0.0.1:" + proxy.port())) {
                IntStream.range(0, transactions).mapToObj(number -> connected.append(0, new Draft("other"))).toList()
                    .forEach(CompletableFuture::join);
                Entities<Long, String> accounts = connected.entities(new Sums("account"), 1);
                add(accounts, "a", 1);
                long connections = proxy.connections();
                long bytes = proxy.bytes();
                IntStream.range(0, 50).forEach(number -> accounts.decideWith("a", (sum, attached) -> {
                    attached.once("deposit-" + number);
                    return Changes.of(List.of("1"), null);
                }));
                assertTrue(proxy.connections() - connections < 5, proxy.connections() - connections + " connections");
                assertTrue(proxy.bytes() - bytes < 50 * 1500, (proxy.bytes() - bytes) / 50 + " bytes for each call");
            }
        }
    }
}

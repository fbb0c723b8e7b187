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
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Decisions on entities at limits, and with changes that an entity can't take. */
class EntityFaultsTest extends OnCluster {
    private static final PartitionLocalLock ADA = new PartitionLocalLock("wallet", "ada");

    private final Entities<Long, String> wallets = client.entities(new Sums.Wallets(), 1);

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

        long id = client.append(0, new Draft("12").appendLock(ADA).event("wallet").label("key.0", "ada")).join();
        assertEquals(id, assertThrows(UnreadableException.class, () -> fragile.read("ada")).transactionId);
        fragile.repair("ada", id, List.of("11"), "13 can't be copied");
        assertEquals(12, fragile.read("ada"));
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

package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static waltz.client.Sums.add;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import org.junit.jupiter.api.Test;

/** One decision over entities of several types, with request names, fingerprints and stored answers. */
class EntityDecisionTest extends OnCluster {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final Serializer<Long> NUMBER = new Serializer<>() {
        @Override
        public byte[] serialize(Long number) {
            return UTF_8.serialize(number.toString());
        }

        @Override
        public Long deserialize(byte[] json) {
            return Long.valueOf(UTF_8.deserialize(json));
        }
    };

    private final Entities<Long, String> stock = client.entities(new Sums("stock"), 1);
    private final Entities<Long, String> wallets = client.entities(new Sums.Wallets(), 1);
    private final Entities<Order, Long> orders = client.entities(new Orders(), 1);
    private final EntityRef<Long, String> lamps = stock.entity("lamp");
    private final EntityRef<Long, String> ada = wallets.entity("ada");

    private record Order(long paid) {
    }

    private static final class Orders implements EntityType<Order, Long> {
        @Override
        public String kind() {
            return "order";
        }

        @Override
        public Order initial() {
            return new Order(0);
        }

        @Override
        public Order apply(Order order, Long payment) {
            return new Order(order.paid + payment);
        }

        @Override
        public Order copy(Order order) {
            return order;
        }

        @Override
        public Serializer<Long> changes() {
            return NUMBER;
        }
    }

    /** Sells Ada a lamp for 5 unless they are sold out, and returns how many there were. */
    private Function<EntityContext, Long> checkout(EntityRef<Order, Long> order) {
        return context -> {
            if (context.state(lamps) > 0) {
                context.change(lamps, "-1").change(order, 2L).change(ada, "-5").change(order, 3L);
            }
            return context.state(lamps);
        };
    }

    private long buy(String key, NamedRequest<? super Long> request) {
        return client.decide(List.of(lamps, ada, orders.entity(key)), request, checkout(orders.entity(key)));
    }

    private List<Long> lampsMoneyAndPayment(String order) {
        return List.of(stock.read("lamp"), wallets.read("ada"), orders.read(order).paid);
    }

    private List<Transaction> find(String event) {
        return client.history(0, -1, new Match(List.of(event), List.of())).transactions();
    }

    @Test
    void threeTypesChangeInOneAtomicGroupOrNotAtAll() {
        add(stock, "lamp", 2);
        add(wallets, "ada", 7);
        EntityRef<Order, Long> order = orders.entity("17");
        assertEquals(2, client.decide(List.of(lamps, ada, order), checkout(order)));
        long last = client.getHighWaterMark(0);
        List<Transaction> group = List.of(client.fetch(0, last - 2), client.fetch(0, last - 1), client.fetch(0, last));
        assertEquals(List.of("stock", "wallet", "order"), group.stream().map(Transaction::getEvent).toList());
        assertEquals(List.of(true, true, false), group.stream().map(Transaction::groupContinues).toList());

        Exception refusal = assertThrows(IllegalArgumentException.class,
            () -> client.decide(List.of(lamps, ada, order), checkout(order)));
        assertInstanceOf(ArithmeticException.class, refusal.getCause());
        assertEquals(List.of(1L, 2L, 5L), lampsMoneyAndPayment("17"));
        assertEquals(last, client.getHighWaterMark(0));
    }

    @Test
    void twoInstancesSellExactlyTheirStock() {
        add(stock, "lamp", 25);
        add(wallets, "ada", 1000);
        Set<Long> seen = ConcurrentHashMap.newKeySet();
        try (WaltzClient other = new WaltzClient(cluster.config())) {
            var theirLamps = other.entities(new Sums("stock"), 1).entity("lamp");
            var theirWallet = other.entities(new Sums.Wallets(), 1).entity("ada");
            onThreads(40, number -> seen.add(number % 2 == 0 ? buy("" + number, NamedRequest.of("buy-" + number))
                : other.decide(List.of(theirWallet, theirLamps), context -> {
                    if (context.state(theirLamps) > 0) {
                        context.change(theirLamps, "-1").change(theirWallet, "-5");
                    }
                    return context.state(theirLamps);
                }))).forEach(CompletableFuture::join);
        }
        assertEquals(List.of(26, 0L, 875L), List.of(seen.size(), stock.read("lamp"), wallets.read("ada")));
    }

    @Test
    void aJobChangesThreeTypesTogetherWithItsCompletion() {
        add(stock, "lamp", 2);
        add(wallets, "ada", 10);
        client.worker(new WorkerOptions("checkout").events("placed").backoff(Duration.ZERO), (job, result) -> {
            EntityRef<Order, Long> order = orders.within(job).entity("17");
            client.decide(List.of(lamps, ada, order), checkout(order));
            if (job.attempt() == 1) {
                throw new IllegalStateException("the first attempt fails after its decision");
            }
        });
        client.append(0, new Draft("").event("placed")).join();
        client.waitForJobs(TIMEOUT, JobFailures.RETRY);
        assertEquals(List.of(1L, 5L, 5L), lampsMoneyAndPayment("17"));
    }

    @Test
    void aRepeatCarriesTheStoredAnswerAndARefusalKeepsTheNameFree() {
        NamedRequest<Long> request = NamedRequest.of("checkout-17").storeAnswer(NUMBER);
        assertEquals(0, buy("17", request));
        add(stock, "lamp", 3);
        assertThrows(IllegalArgumentException.class, () -> buy("17", request));
        add(wallets, "ada", 5);
        assertEquals(3, buy("17", request));
        RepeatedException repeat = assertThrows(RepeatedException.class, () -> buy("17", request));
        assertEquals(Optional.of(3L), repeat.answer(NUMBER));
        assertEquals(client.findRequest(0, "checkout-17").orElseThrow(), repeat.transactionId);
        assertEquals(List.of(2L, 0L, 5L), lampsMoneyAndPayment("17"));
    }

    @Test
    void anotherFingerprintUnderTheSameNameIsRefused() {
        add(stock, "lamp", 3);
        add(wallets, "ada", 15);
        NamedRequest<Object> request = NamedRequest.of("checkout-17");
        buy("17", request.fingerprint("one lamp"));
        assertThrows(RefusedException.class, () -> buy("17", request.fingerprint("one chair")));
        assertThrows(RepeatedException.class, () -> buy("17", request));
        byte[] same = "one lamp".getBytes(StandardCharsets.UTF_8);
        RepeatedException repeat = assertThrows(RepeatedException.class, () -> buy("17", request.fingerprint(same)));
        assertEquals(Optional.empty(), repeat.answer(NUMBER));
        assertEquals(List.of(2L, 10L, 5L), lampsMoneyAndPayment("17"));
    }

    @Test
    void everyCallOfAHandleTakesARequest() {
        Changes<String, Long> one = Changes.of(List.of("1"), 7L);
        List<Function<NamedRequest<Long>, Long>> calls = List.of(
            request -> wallets.decide("ada", request, balance -> one),
            request -> wallets.decideTogether(List.of("ada"), request, balances -> one),
            request -> wallets.decideWith("ada", request, (balance, attached) -> one),
            request -> wallets.decideWith(List.of("ada"), request, (balances, attached) -> one));
        for (var call : calls) {
            NamedRequest<Long> request = NamedRequest.of("call-" + calls.indexOf(call)).storeAnswer(NUMBER);
            assertEquals(7, call.apply(request.fingerprint("a")));
            RepeatedException repeat = assertThrows(RepeatedException.class, () -> call.apply(request));
            assertEquals(Optional.of(7L), repeat.answer(NUMBER));
            assertThrows(RefusedException.class, () -> call.apply(request.fingerprint("b")));
        }
        assertEquals(4, wallets.read("ada"));
    }

    @Test
    void namedDecisionsWithTimersShareRounds() throws Exception {
        add(wallets, "a", 1);
        inOneQueue(wallets, 40, number -> client.decide(List.of(wallets.entity("a")), NamedRequest.of("r" + number),
            context -> context.change(wallets.entity("a"), "1").attachments()
                .followedBy(new JobTimer("remind", "t" + number).after(Duration.ofHours(1), new byte[0]))));
        // The records of one append have the same time.
        long appends = find("waltz-timer").stream().map(Transaction::getTime).distinct().count();
        assertTrue(appends >= 1 && appends <= 10, appends + " appends");
        assertEquals(List.of(41L, 40), List.of(wallets.read("a"), find("waltz-timer").size()));
    }

    @Test
    void aDecisionMayHaveAttachmentsButNoChanges() {
        client.decide(List.of(lamps, ada), context -> context.attachments().followedBy(new Draft("").event("seen")));
        assertEquals(1, find("seen").size());
    }

    @Test
    void wrongCallsAppendNothing() {
        Function<EntityContext, Object> deposit = context -> context.change(ada, "1");
        Entities<Long, String> spread = client.entities(new Sums("spread"), 4);
        String far = List.of("a", "b", "c").stream().filter(key -> spread.partition(key) != 0).findAny().orElseThrow();
        try (WaltzClient other = new WaltzClient(cluster.config())) {
            List<List<EntityRef<?, ?>>> wrong = List.of(List.of(), List.of(lamps), List.of(ada, ada),
                List.of(ada, spread.entity(far)), List.of(ada, other.entities(new Orders(), 1).entity("17")));
            wrong.forEach(all -> assertThrows(IllegalArgumentException.class, () -> client.decide(all, deposit)));
        }
        assertThrows(IllegalArgumentException.class, () -> NamedRequest.of("\ud800"));
        NamedRequest<String> notJson = NamedRequest.of("r").storeAnswer(Serializer.UTF_8);
        assertThrows(IllegalArgumentException.class,
            () -> wallets.decide("ada", notJson, balance -> Changes.of(List.of("1"), "ok")));
        EntityContext kept = client.decide(List.of(ada), context -> context);
        assertThrows(IllegalStateException.class, () -> kept.change(ada, "1"));
        assertEquals(List.of(), find("wallet"));
    }

    @Test
    void aDecisionBelongsToAtMostOneJob() {
        CompletableFuture<EntityRef<Long, String>> first = new CompletableFuture<>();
        CompletableFuture<Exception> refusal = new CompletableFuture<>();
        client.worker(new WorkerOptions("w").events("placed").concurrency(2), (job, result) -> {
            if (first.complete(stock.within(job).entity("lamp"))) {
                refusal.join();
            } else {
                refusal.complete(assertThrows(IllegalArgumentException.class,
                    () -> client.decide(List.of(first.join(), wallets.within(job).entity("ada")), context -> null)));
            }
        });
        client.append(0, new Draft("").event("placed").followedBy(new Draft("").event("placed"))).join();
        assertTrue(refusal.join().getMessage().contains("different jobs"), refusal.join().getMessage());
    }

    @Test
    void theShortestTimeoutOfTheHandlesApplies() {
        client.setPartitions(Set.of());
        var entities = List.of(stock.withTimeout(Duration.ofHours(1)).entity("lamp"),
            wallets.withTimeout(Duration.ofMillis(50)).entity("ada"), orders.entity("17"));
        assertThrows(ClientTimeoutException.class, () -> client.decide(entities, context -> null));
    }

    @Test
    void allTypesOfAClientShareOneThread() {
        assertEquals(1, Thread.getAllStackTraces().keySet().stream().map(Thread::getName)
            .filter("waltz-entities"::equals).count());
    }
}

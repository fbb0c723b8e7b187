package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Function;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

class EntitiesTest extends OnCluster {
    private static final Executor NEW_THREAD = work -> new Thread(work).start();

    private final Entities<List<Double>, String> lists = client.entities(new Numbers(), 1);

    /** A mutable list of numbers. A snapshot keeps only its length, which shows when one is used. */
    private static final class Numbers implements EntityType<List<Double>, String>, Serializer<List<Double>> {
        @Override
        public String kind() {
            return "numbers";
        }

        @Override
        public List<Double> initial() {
            return new ArrayList<>();
        }

        @Override
        public List<Double> apply(List<Double> state, String change) {
            state.add(Double.valueOf(change));
            return state;
        }

        @Override
        public List<Double> copy(List<Double> state) {
            return new ArrayList<>(state);
        }

        @Override
        public Serializer<String> changes() {
            return UTF_8;
        }

        @Override
        public Optional<Snapshots<List<Double>>> snapshots() {
            return Optional.of(new Snapshots<>(1, this));
        }

        @Override
        public byte[] serialize(List<Double> state) {
            return UTF_8.serialize(String.valueOf(state.size()));
        }

        @Override
        public List<Double> deserialize(byte[] bytes) {
            return apply(initial(), UTF_8.deserialize(bytes));
        }
    }

    /** Adds numbers, and returns how many the entity had. */
    private static Function<List<Double>, Changes<String, Integer>> add(String... numbers) {
        return state -> {
            int before = state.size();
            // This changes only the decision's own copy.
            state.clear();
            return Changes.of(List.of(numbers), before);
        };
    }

    @Test
    void threadsOfTwoInstancesDecideInOneOrder() {
        try (WaltzClient other = new WaltzClient(cluster.config())) {
            var instances = List.of(lists, other.entities(new Numbers(), 1));
            var calls = IntStream.range(0, 40).mapToObj(number ->
                CompletableFuture.supplyAsync(() -> instances.get(number % 2).decide("a", add("1")), NEW_THREAD));
            var seen = calls.toList().stream().map(CompletableFuture::join).sorted();
            assertEquals(IntStream.range(0, 40).boxed().toList(), seen.toList());
        }
    }

    @Test
    void theLogHasTheFormatOfAllLanguages() {
        lists.decideTogether(List.of("a", "b"), states -> new Changes<>(List.of(List.of("-5"), List.of("5")), null));
        Transaction last = client.fetch(0, 1);
        assertEquals(Map.of("key.0", "a", "key.1", "b"), last.getLabels());
        assertEquals(List.of(Map.entry("a", "-5"), Map.entry("b", "5")), lists.changes(last));
        assertThrows(RefusedException.class, () -> client.entities(new Numbers(), 2).read("a"));
    }

    @Test
    void aWrongDecisionAppendsNothing() {
        assertThrows(IllegalArgumentException.class, () -> lists.decide("a", add("NaN")));
        assertThrows(IllegalArgumentException.class, () -> lists.decide("a", add("1", "true")));
        assertThrows(IllegalArgumentException.class, () -> lists.decide("\ud800", add("1")));
        assertThrows(IllegalArgumentException.class,
            () -> lists.decideTogether(List.of("a", "b"), states -> Changes.of(List.of("1"), null)));
        assertThrows(IndexOutOfBoundsException.class, () -> lists.decide("a", state -> Changes.none(state.get(0))));
        assertThrows(IllegalStateException.class, () -> lists.decide("a", state -> Changes.none(lists.read("b"))));
        assertEquals(List.of(), lists.read("a"));
        assertEquals(-1, client.getHighWaterMark(0));
    }

    @Test
    void anUnreadableTransactionIsRepaired() {
        lists.decide("a", add("1"));
        long id = client.append(0, new Draft("two").appendLock(new PartitionLocalLock("numbers", "a"))).join();
        var fresh = client.entities(new Numbers(), 1);
        assertEquals(id, assertThrows(UnreadableException.class, () -> fresh.read("a")).transactionId);
        fresh.repair("a", id, List.of("2"), "spelled out");
        assertEquals(List.of(1.0, 2.0), lists.read("a"));
        assertThrows(RefusedException.class, () -> lists.repair("a", id, List.of(), "again"));
    }

    @Test
    void loadingStartsAtASnapshot() {
        lists.decide("a", add("7", "8" + " ".repeat(300_000)));
        client.flushTransactions();
        assertEquals(List.of(2.0), client.entities(new Numbers(), 1).read("a"));
    }

    @Test
    void anInterruptLeavesADecisionInDoubt() {
        lists.decide("a", add("1"));
        cluster.suspendFeeds();
        Thread.currentThread().interrupt();
        assertThrows(InDoubtException.class, () -> lists.decide("a", add("2")));
        assertEquals(true, Thread.interrupted());
        client.close();
        assertThrows(ClientClosedException.class, () -> lists.read("a"));
    }
}

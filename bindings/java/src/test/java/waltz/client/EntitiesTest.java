package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Function;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

class EntitiesTest extends OnCluster {
    private static final Executor NEW_THREAD = work -> new Thread(work).start();

    private final Entities<List<Double>, String> lists = client.entities(new Numbers(), 1);

    /** A mutable list of numbers. */
    private static final class Numbers implements EntityType<List<Double>, String> {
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
            return Serializer.UTF_8;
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
        Draft spelled = new Draft("two").appendLock(new PartitionLocalLock("numbers", "a"))
            .event("numbers").label("key.0", "a");
        long id = client.append(0, spelled).join();
        var fresh = client.entities(new Numbers(), 1);
        assertEquals(id, assertThrows(UnreadableException.class, () -> fresh.read("a")).transactionId);
        fresh.repair("a", id, List.of("2"), "spelled out");
        assertEquals(List.of(1.0, 2.0), lists.read("a"));
        assertThrows(RefusedException.class, () -> lists.repair("a", id, List.of(), "again"));
    }

    @Test
    void callsEndAtTheirTimeoutAndSayWhetherTheyMayCommit() {
        lists.withTimeout(Duration.ofMinutes(1)).decide("a", add("1"));
        var limited = lists.withTimeout(Duration.ofMillis(50));
        client.setPartitions(Set.of());
        assertThrows(ClientTimeoutException.class, () -> limited.decide("a", add("2")));
        assertThrows(ClientTimeoutException.class, () -> limited.read("a"));
        assertThrows(ClientTimeoutException.class, () -> limited.repair("a", 0, List.of(), ""));
        client.setPartitions(Set.of(0));
        assertEquals(List.of(1.0), lists.read("a"));
        cluster.suspendFeeds();
        assertThrows(InDoubtException.class, () -> lists.withTimeout(Duration.ofSeconds(1)).decide("a", add("3")));
        cluster.resumeFeeds();
        assertEquals(List.of(1.0, 3.0), lists.read("a"));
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

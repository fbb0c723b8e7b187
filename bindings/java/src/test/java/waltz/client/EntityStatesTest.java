package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonProperty;
import java.math.BigDecimal;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.PriorityQueue;
import java.util.Random;
import java.util.Set;
import java.util.TreeSet;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BiFunction;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;
import org.pcollections.TreePMap;
import org.pcollections.TreePSet;
import tools.jackson.databind.ObjectMapper;

/** The state of an entity is what its history says, whatever its snapshots and its copies do. */
class EntityStatesTest extends OnCluster {
    private static final ObjectMapper MAPPER = new ObjectMapper();
    /** A change of this length is followed by a snapshot. */
    private static final String PADDING = " ".repeat(300_000);

    /** A change is a number. Snapshots are written by Jackson, if their class is given. */
    private record Type<S>(Supplier<S> create, BiFunction<S, Integer, S> step, UnaryOperator<S> copier, Class<?> json)
        implements EntityType<S, String>, Serializer<S> {
        @Override
        public String kind() {
            return "thing";
        }

        @Override
        public S initial() {
            return create.get();
        }

        @Override
        public S apply(S state, String change) {
            return step.apply(state, Integer.valueOf(change.strip()));
        }

        @Override
        public S copy(S state) {
            return copier.apply(state);
        }

        @Override
        public Serializer<String> changes() {
            return UTF_8;
        }

        @Override
        public Optional<Snapshots<S>> snapshots() {
            return Optional.ofNullable(json).map(unused -> new Snapshots<>(1, this));
        }

        @Override
        public byte[] serialize(S state) {
            return UTF_8.serialize(MAPPER.valueToTree(state).toString());
        }

        @Override
        public S deserialize(byte[] bytes) {
            return MAPPER.readerFor(json).readValue(bytes);
        }
    }

    /** Jackson can't know that the keys are numbers. */
    record Show(Map<Object, String> seats) {
        static final Type<Show> TYPE = new Type<>(() -> new Show(new HashMap<>()), Show::sell,
            it -> new Show(new HashMap<>(it.seats)), Show.class);

        Show sell(int seat) {
            seats.put(seat, "sold");
            return this;
        }
    }

    record Balance(long balance) {
        static final Type<Balance> TYPE = new Type<>(
            () -> new Balance(0), (it, amount) -> new Balance(it.balance + amount), it -> it, Balance.class);
    }

    record Spending(long balance, long spent) {
        static final Type<Spending> TYPE = new Type<>(() -> new Spending(0, 0),
            (it, amount) -> new Spending(it.balance + amount, it.spent - amount), it -> it, Spending.class);
    }

    record Cart(List<Integer> items) {
        Cart add(int item) {
            items.add(item);
            return this;
        }

        Cart copy() {
            return new Cart(new ArrayList<>(items));
        }
    }

    private static void change(Entities<?, String> entities, String key, String change) {
        entities.decide(key, state -> Changes.of(List.of(change), null));
    }

    private List<String> snapshots() {
        client.flushTransactions();
        List<String> found = new ArrayList<>();
        client.feed(FeedOptions.partition(0).untilNow()).forEach(one -> {
            if ("waltz-snapshot".equals(one.getEvent())) {
                found.add(one.getTransactionData(Serializer.UTF_8));
            }
        });
        return found;
    }

    @Test
    void aSeatIsNotSoldTwiceAfterARestart() {
        change(client.entities(Show.TYPE, 1), "a", "12" + PADDING);
        assertEquals(List.of(), snapshots());
        assertEquals(Map.of(12, "sold"), client.entities(Show.TYPE, 1).read("a").seats);
    }

    @Test
    void loadingStartsAtASnapshotOfTheSameFields() {
        change(client.entities(Balance.TYPE, 1), "a", "-70" + PADDING);
        assertEquals(List.of("{\"balance\":-70}"), snapshots());
        assertEquals(new Spending(-70, 70), client.entities(Spending.TYPE, 1).read("a"));
        assertEquals(2, snapshots().size());

        AtomicInteger applied = new AtomicInteger();
        Type<Balance> counting = new Type<>(Balance.TYPE.create, (it, amount) -> {
            applied.incrementAndGet();
            return it;
        }, it -> it, Balance.class);
        assertEquals(new Balance(-70), client.entities(counting, 1).read("a"));
        assertEquals(0, applied.get());
    }

    @Test
    void anInitialStateThatIsAConstantIsNotShared() {
        Cart empty = new Cart(new ArrayList<>());
        Type<Cart> carts = new Type<>(() -> empty, Cart::add, Cart::copy, null);
        change(client.entities(carts, 1), "a", "7");
        Entities<Cart, String> restarted = client.entities(carts, 1);
        assertEquals(List.of(7), restarted.read("a").items);
        assertEquals(List.of(), restarted.read("b").items);
    }

    /** Jackson restores the queue with the natural order. */
    record Auction(PriorityQueue<Integer> bids) {
        static final Type<Auction> TYPE = new Type<>(() -> new Auction(new PriorityQueue<>(Comparator.reverseOrder())),
            Auction::bid, it -> new Auction(new PriorityQueue<>(it.bids)), Auction.class);

        Auction bid(int amount) {
            bids.add(amount);
            return this;
        }
    }

    @Test
    void aSnapshotHasToKeepAComparator() {
        Entities<Auction, String> auctions = client.entities(Auction.TYPE, 1);
        change(auctions, "a", "5" + PADDING);
        change(auctions, "a", "9");
        client.flushTransactions();
        assertEquals(9, client.entities(Auction.TYPE, 1).read("a").bids.peek());
    }

    record Draining(@JsonIgnore List<Integer> items) {
        static final Type<Draining> TYPE = new Type<>(() -> new Draining(new ArrayList<>()), Draining::add,
            it -> new Draining(new ArrayList<>(it.items)), Draining.class);

        Draining add(int item) {
            items.add(item);
            return this;
        }

        public List<Integer> getDrained() {
            List<Integer> drained = List.copyOf(items);
            items.clear();
            return drained;
        }
    }

    @Test
    void writingASnapshotDoesNotModifyTheEntity() {
        Entities<Draining, String> entities = client.entities(Draining.TYPE, 1);
        change(entities, "a", "7" + PADDING);
        assertEquals(List.of(7), entities.read("a").items);
    }

    private static final class Plain {
        private int[] values;
        private transient int cache;

        Plain(int value, int cache) {
            values = new int[] {value};
            this.cache = cache;
        }
    }

    private record Caseless(String text) {
        @Override
        public boolean equals(Object other) {
            return other instanceof Caseless it && text.equalsIgnoreCase(it.text);
        }

        @Override
        public int hashCode() {
            return text.length();
        }
    }

    @Test
    void statesAreComparedPartByPartUnlessTheyHaveTheirOwnEquality() {
        assertNull(StateComparison.of(new HashMap<>(Map.of(1, List.of(2))), Map.of(1, new ArrayList<>(List.of(2)))));
        assertNull(StateComparison.of(Set.of(new Plain(1, 0), new Plain(2, 0)),
            Set.of(new Plain(2, 0), new Plain(1, 0))));
        assertNull(StateComparison.of(new ArrayDeque<>(List.of(1)), new ArrayDeque<>(List.of(1))));
        assertNull(StateComparison.of(Optional.of(new AtomicLong(1)), Optional.of(new AtomicLong(1))));
        assertNull(StateComparison.of(new Caseless("a"), new Caseless("A")));

        assertEquals("text", StateComparison.of(new Caseless("a"), new Caseless("b")).path());
        assertEquals("values", StateComparison.of(List.of(new Plain(1, 0)), List.of(new Plain(2, 0))).path());
        assertTrue(StateComparison.of(List.of(1L), List.of(1)).isCertain());
        assertTrue(StateComparison.of(new BigDecimal("1.0"), new BigDecimal("1.00")).isCertain());
        assertTrue(StateComparison.of(new TreeSet<>(Set.of(1)), new HashSet<>(Set.of(1))).isCertain());

        Plain shared = new Plain(1, 0);
        assertFalse(StateComparison.of(List.of(shared, shared), List.of(new Plain(1, 0), new Plain(1, 0))).isCertain());
        assertFalse(StateComparison.of(new Plain(1, 1), new Plain(1, 0)).isCertain());
        assertFalse(StateComparison.of(new Random(1), new Random(1)).isCertain());
    }

    @Test
    void aCollectionHasToKeepItsOrderOfInsertion() {
        Set<Integer> waiting = new LinkedHashSet<>(List.of(1, 2));
        assertNull(StateComparison.of(waiting, new LinkedHashSet<>(waiting)));
        assertNull(StateComparison.of(new HashSet<>(waiting), new LinkedHashSet<>(List.of(2, 1))));
        assertFalse(StateComparison.of(waiting, new LinkedHashSet<>(List.of(2, 1))).isCertain());
        assertFalse(StateComparison.of(waiting, new HashSet<>(waiting)).isCertain());
    }

    /** Makes two changes on a client without a database, and returns what its checks find. */
    private String finding(Type<?> type) {
        try (TestCluster own = new TestCluster()) {
            WaltzClient checked = new WaltzClient(own.config());
            Entities<?, String> entities = checked.entities(type, 1);
            change(entities, "a", "1");
            change(entities, "a", "2");
            checked.close();
            return "nothing";
        } catch (AssertionError found) {
            return found.getMessage();
        }
    }

    private void assertFinds(String expected, Type<?> type) {
        String finding = finding(type);
        assertTrue(finding.contains(expected), finding);
    }

    @Test
    void theChecksFindMistakesWithoutADatabase() {
        Supplier<Cart> empty = () -> new Cart(new ArrayList<>());
        assertFinds("Draw ids", new Type<>(() -> new UUID(0, 0), (it, unused) -> UUID.randomUUID(), it -> it, null));
        assertFinds("they share the field `items`", new Type<>(empty, Cart::add, it -> new Cart(it.items), null));
        assertFinds("a copy differs", new Type<>(empty, Cart::add, it -> empty.get(), null));
        assertFinds("the field `seats` lacks a key that is of type Integer", Show.TYPE);
    }

    @Test
    void theChecksPassMutableAndImmutableStates() {
        assertEquals("nothing", finding(Balance.TYPE));
        assertEquals("nothing",
            finding(new Type<>(() -> new Cart(new ArrayList<>()), Cart::add, Cart::copy, Cart.class)));
        assertEquals("nothing",
            finding(new Type<>(() -> new Cart(List.of()), (it, item) -> it.copy().add(item), it -> it, Cart.class)));
    }

    /** Its copies share the map, so nothing may modify a cart that is in the map. */
    record Shop(TreePMap<Integer, Cart> carts) {
        @JsonCreator
        static Shop restore(@JsonProperty("carts") Map<Integer, Cart> carts) {
            return new Shop(TreePMap.from(carts));
        }

        static Type<Shop> type(BiFunction<Cart, Integer, Cart> add) {
            BiFunction<Shop, Integer, Shop> step = (shop, item) -> {
                Cart cart = shop.carts.getOrDefault(0, new Cart(new ArrayList<>()));
                return new Shop(shop.carts.plus(0, add.apply(cart, item)));
            };
            return new Type<>(() -> new Shop(TreePMap.empty()), step, it -> it, Shop.class);
        }
    }

    @Test
    void theChecksPassAPersistentCollectionUnlessAValueInItIsModified() {
        assertEquals("nothing", finding(Shop.type((cart, item) -> cart.copy().add(item))));
        assertFinds("they share the field `carts`", Shop.type(Cart::add));
    }

    @Test
    void aSnapshotMayChangeTheShapeAndTheSharingOfAPersistentCollection() {
        TreePSet<Integer> seats = TreePSet.of(4).plus(3).plus(2).plus(1);
        var restored = List.of(TreePSet.of(1, 2, 3, 4), TreePSet.of(1, 2, 3, 4));
        assertNull(StateComparison.of(List.of(seats, seats), restored));
        assertTrue(StateComparison.of(seats, seats.minus(4).plus(5)).isCertain());
    }

    @Test
    void theEntityCheckCanBeTurnedOffButSomeCheckHasToRun() {
        WaltzClient checked = new WaltzClient(cluster.config().withChecks(new TestChecks().entities(false)));
        change(checked.entities(Show.TYPE, 1), "a", "1");
        assertTrue(assertThrows(AssertionError.class, checked::close).getMessage().contains("nothing to check"));
    }
}

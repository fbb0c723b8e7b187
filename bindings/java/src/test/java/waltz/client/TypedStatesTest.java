package waltz.client;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonIgnore;
import java.io.IOException;
import java.math.BigDecimal;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.Date;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.SortedSet;
import java.util.TreeSet;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.jar.Attributes;
import java.util.jar.JarEntry;
import java.util.jar.JarOutputStream;
import java.util.jar.Manifest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.pcollections.TreePSet;

/** The library copies a typed state, and writes its snapshots. */
class TypedStatesTest extends OnCluster {
    /** A change of this length is followed by a snapshot. */
    private static final Booked LONG = new Booked(40, " ".repeat(300_000));
    private static final AtomicInteger APPLIED = new AtomicInteger();

    @TempDir
    Path folder;

    record Booked(int amount, String note) { }

    sealed interface Account extends EntityState<Account, Booked> { }

    record Unopened() implements Account {
        @Override
        public Account apply(Booked change) {
            APPLIED.incrementAndGet();
            return new Open(BigDecimal.valueOf(change.amount(), 2), new HashMap<>(Map.of(12, Instant.EPOCH)), null);
        }
    }

    record Open(BigDecimal balance, Map<Integer, Instant> bookings, String owner) implements Account {
        @Override
        public Account apply(Booked change) {
            throw new IllegalStateException("one change is enough");
        }
    }

    record Wrong(long balance) implements EntityState<Wrong, Booked> {
        @Override
        public Wrong apply(Booked change) {
            return new Wrong(balance + change.amount());
        }
    }

    record Corrected(long balance) implements EntityState<Corrected, Booked> {
        @Override
        public Corrected apply(Booked change) {
            return new Corrected(balance - change.amount());
        }
    }

    /** Its equality overlooks the field that its snapshot loses. */
    record Forgetful(@JsonIgnore int count) implements EntityState<Forgetful, Booked> {
        @Override
        public Forgetful apply(Booked change) {
            return new Forgetful(count + 1);
        }

        @Override
        public boolean equals(Object other) {
            return other instanceof Forgetful;
        }

        @Override
        public int hashCode() {
            return 0;
        }
    }

    record Ordered(Map<Integer, Integer> recent, SortedSet<Integer> bids) implements EntityState<Ordered, Booked> {
        @Override
        public Ordered apply(Booked change) {
            recent.put(change.amount(), 1);
            bids.add(change.amount());
            return this;
        }
    }

    record Holder(Object part) implements EntityState<Holder, Booked> {
        @Override
        public Holder apply(Booked change) {
            return new Holder(new Date(change.amount()));
        }
    }

    /** Books a change under a key of its own, and returns that entity's snapshots. */
    private List<String> snapshotsAfter(TypedEntity<?, Booked> type, String key) {
        client.entities(type, 1).decide(key, state -> Changes.of(List.of(LONG), null));
        client.flushTransactions();
        List<String> found = new ArrayList<>();
        client.feed(FeedOptions.partition(0).untilNow()).forEach(one -> {
            String of = one.getLabels().getOrDefault("of", "");
            if ("waltz-snapshot".equals(one.getEvent()) && of.startsWith(type.kind() + "/") && of.endsWith("/" + key)) {
                found.add(one.getTransactionData(Serializer.UTF_8));
            }
        });
        return found;
    }

    @Test
    void aSnapshotNeedsNoCode() {
        TypedEntity<Account, Booked> type = TypedEntity.of("account", new Unopened()).withSnapshots();
        assertEquals(
            List.of("{\"Open\":{\"balance\":\"0.40\",\"bookings\":{\"12\":\"1970-01-01T00:00:00Z\"},\"owner\":null}}"),
            snapshotsAfter(type, "a"));
        Account expected = new Unopened().apply(LONG);
        APPLIED.set(0);
        assertEquals(expected, client.entities(type, 1).read("a"));
        assertEquals(0, APPLIED.get());
    }

    @Test
    void aSnapshotServesOtherCodeOnlyWithThePromiseOfAVersion() {
        var wrong = TypedEntity.of("account", new Wrong(0));
        var corrected = TypedEntity.of("account", new Corrected(0));
        assertEquals(1, snapshotsAfter(wrong.withSnapshots(), "a").size());
        assertEquals(-40, client.entities(corrected.withSnapshots(), 1).read("a").balance());
        assertEquals(1, snapshotsAfter(wrong.withSnapshots(1), "b").size());
        assertEquals(40, client.entities(corrected.withSnapshots(1), 1).read("b").balance());
    }

    @Test
    void aStateThatWouldNotComeBackExactlyGetsNoSnapshot() {
        Map<Integer, Integer> byAccess = new LinkedHashMap<>(4, 1, true);
        SortedSet<Integer> highestFirst = new TreeSet<>(Comparator.reverseOrder());
        var types = List.of(TypedEntity.of("a", new Forgetful(0)),
            TypedEntity.of("b", new Ordered(byAccess, new TreeSet<>())),
            TypedEntity.of("c", new Ordered(new HashMap<>(), highestFirst)));
        for (var type : types) {
            assertEquals(List.of(), snapshotsAfter(type.withSnapshots(), "a"), type.kind());
        }
        var plain = TypedEntity.of("d", new Ordered(new LinkedHashMap<>(), new TreeSet<>())).withSnapshots();
        assertEquals(1, snapshotsAfter(plain, "a").size());
    }

    @Test
    @SuppressWarnings("unchecked")
    void aCopySharesOnlyWhatIsImmutable() {
        List<Integer> inner = new ArrayList<>(List.of(1));
        Holder state = new Holder(List.of(Map.of("a", Optional.of(new Holder(inner))), inner));
        Holder copy = StateCopy.of(state);
        assertEquals(state, copy);
        ((List<List<Integer>>) copy.part).get(1).add(2);
        assertEquals(List.of(1), inner);
        assertEquals(List.of(Map.of("a", Optional.of(new Holder(List.of(1, 2)))), List.of(1, 2)), copy.part);
        Holder immutable = new Holder(List.of(Map.of("a", new Wrong(1))));
        assertSame(immutable, StateCopy.of(immutable));
    }

    @Test
    void aStateThatCannotBeCopiedIsRefused() {
        assertThrows(IllegalArgumentException.class, () -> TypedEntity.of("a", new Holder(TreePSet.singleton(1))));
        assertThrows(IllegalArgumentException.class, () -> TypedEntity.of("a", new Holder(new StringBuilder())));
        var holders = client.entities(TypedEntity.of("a", new Holder(null)), 1);
        String message = assertThrows(IllegalArgumentException.class,
            () -> holders.decide("a", state -> Changes.of(List.of(new Booked(1, "")), null))).getMessage();
        assertTrue(message.contains("java.util.Date"), message);
        assertEquals(new Holder(null), holders.read("a"));
    }

    @Test
    void theIdentityOfCodeDependsOnItsContentsAndNotOnItsLocation() throws Exception {
        byte[] identity = identify(program("a", "app", "library", "class"));
        assertArrayEquals(identity, identify(program("b", "app", "library", "class")));
        assertFalse(Arrays.equals(identity, identify(program("c", "App", "library", "class"))));
        assertFalse(Arrays.equals(identity, identify(program("d", "app", "Library", "class"))));
        assertFalse(Arrays.equals(identity, identify(program("e", "app", "library", "Class"))));
        Path replaced = program("f", "app", "library", "class");
        assertThrows(IOException.class, () -> new CodeIdentity(Instant.EPOCH).addPath(replaced));
    }

    private static byte[] identify(Path jar) throws Exception {
        return new CodeIdentity(Instant.MAX).addPath(jar).finish();
    }

    /** Writes a jar whose manifest names another jar and a folder. */
    private Path program(String name, String own, String inLibrary, String inFolder) throws IOException {
        Path classes = Files.createDirectories(folder.resolve(name).resolve("classes"));
        Files.writeString(classes.resolve("A.class"), inFolder);
        jar(classes.resolveSibling("library.jar"), inLibrary, "");
        return jar(classes.resolveSibling("app.jar"), own, "library.jar classes/");
    }

    private static Path jar(Path path, String contents, String classPath) throws IOException {
        Manifest manifest = new Manifest();
        manifest.getMainAttributes().put(Attributes.Name.MANIFEST_VERSION, "1.0");
        manifest.getMainAttributes().put(Attributes.Name.CLASS_PATH, classPath);
        try (JarOutputStream jar = new JarOutputStream(Files.newOutputStream(path), manifest)) {
            jar.putNextEntry(new JarEntry("A.class"));
            jar.write(Serializer.UTF_8.serialize(contents));
        }
        return path;
    }
}

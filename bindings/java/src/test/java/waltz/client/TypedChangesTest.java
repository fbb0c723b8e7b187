package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonAlias;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonProperty;
import java.io.IOException;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.time.LocalDate;
import java.time.OffsetDateTime;
import java.time.ZoneId;
import java.time.ZonedDateTime;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.function.Executable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/** The JSON of changes, without a cluster. */
class TypedChangesTest {
    private static final ObjectMapper MAPPER = new ObjectMapper();
    private static final TypedChanges<Change> SHARED = TypedChanges.of(Change.class)
        .upcast(PlacedV1.class, old -> new Placed(old.id(), List.of(), Map.of(), Speed.STANDARD))
        .upcastUntyped(Untyped.class, old -> old.type().equals("paid")
            ? new Paid(BigDecimal.valueOf(old.cents(), 2), Optional.empty()) : null);
    private static final TypedChanges<Odd> ODD = TypedChanges.of(Odd.class).upcast("Booked", int.class, Booked::new);

    sealed interface Change { }

    record Cancelled() implements Change { }

    @StoredChange(retired = "terminal")
    record Paid(BigDecimal amount, Optional<String> note) implements Change { }

    record Shipped(Instant at, LocalDate due) implements Change { }

    record Counted(long small, BigInteger large, double ratio, boolean done) implements Change { }

    @StoredChange(version = 2)
    record Placed(UUID orderId, List<Item> items, Map<Integer, String> seats, Speed speed) implements Change { }

    record Item(String sku, BigDecimal unitPrice) { }

    enum Speed { @JsonProperty("Standard") STANDARD, @JsonProperty("Express") EXPRESS }

    @StoredChange(name = "Placed")
    record PlacedV1(UUID id) { }

    record Untyped(String type, long cents) { }

    @Retention(RetentionPolicy.RUNTIME)
    @Target(ElementType.TYPE_USE)
    @interface Nullable { }

    sealed interface Odd { }

    @StoredChange(version = 2)
    record Booked(int seat) implements Odd { }

    record Anything(Object value) implements Odd { }

    record Hidden(String id, @JsonIgnore int secret) implements Odd {
        @Override
        public boolean equals(Object other) {
            return other instanceof Hidden hidden && id.equals(hidden.id);
        }

        @Override
        public int hashCode() {
            return id.hashCode();
        }
    }

    record Renamed(@JsonProperty("to") String receiver, @JsonAlias("sum") int total, @Nullable String memo)
        implements Odd {
        public boolean isLarge() {
            return total > 100;
        }
    }

    record Scheduled(OffsetDateTime from, ZonedDateTime until) implements Odd { }

    @StoredChange(retired = "others.Card.brand")
    record Charged(Method method, Optional<Method> fallback, List<Method> others) implements Odd { }

    sealed interface Method { }

    record Cash() implements Method { }

    record Card(String lastDigits) implements Method { }

    /** The text of each constant, such as "Days", is not its name. */
    record Timed(Set<ChronoUnit> units, Map<ChronoUnit, Integer> counts) implements Odd { }

    sealed interface Twins { }

    record Twin() implements Twins { }

    @StoredChange(name = "Twin")
    record Namesake() implements Twins { }

    /** An application's own serializer. */
    record Plain<C>(Class<C> type) implements Serializer<C> {
        @Override
        public byte[] serialize(C change) {
            return MAPPER.writeValueAsBytes(change);
        }

        @Override
        public C deserialize(byte[] json) {
            return MAPPER.readValue(json, type);
        }
    }

    private static <C> C read(Serializer<C> changes, String json) {
        return ChangeCodec.decode(changes, Serializer.UTF_8.serialize(json), true);
    }

    /** Does what a decision does with a new change. */
    private static <C> String write(Serializer<C> changes, C change) {
        String json = Serializer.UTF_8.deserialize(ChangeCodec.encode(changes, change).json());
        read(changes, json);
        return json;
    }

    private static void assertRefused(String expected, Executable call) {
        String message = assertThrows(IllegalArgumentException.class, call).getMessage();
        assertTrue(message.contains(expected), message);
    }

    @TestFactory
    Stream<DynamicTest> theCasesOfAllLanguages() throws IOException {
        return Files.readAllLines(Path.of("../changes.tsv")).stream().filter(line -> !line.startsWith("#"))
            .map(line -> line.split("\t")).map(row -> DynamicTest.dynamicTest(row[1], () -> {
                switch (row[0]) {
                    case "write", "read" -> assertEquals(row[3], write(SHARED, read(SHARED, row[2])));
                    case "partial" -> {
                        assertNotNull(ChangeCodec.decode(SHARED, Serializer.UTF_8.serialize(row[2]), false));
                        assertRefused("`" + row[3] + "`", () -> read(SHARED, row[2]));
                    }
                    case "unreadable" -> assertThrows(UndecodableChange.class, () -> read(SHARED, row[2]));
                    default -> throw new AssertionError(row[0]);
                }
            }));
    }

    @Test
    void aChangeThatWouldNotComeBackNamesItsField() {
        assertRefused("`Anything.value` lacks a key", () -> write(ODD, new Anything(Map.of(12, "ada"))));
        assertRefused("`Anything.value.price`", () -> write(ODD, new Anything(Map.of("price", BigDecimal.TEN))));
        assertRefused("`Hidden.secret`", () -> write(ODD, new Hidden("a", 7)));
        assertRefused("`Counted.ratio`", () -> write(SHARED, new Counted(1, BigInteger.ONE, Double.NaN, true)));
        assertRefused("`Paid.amount` is missing or null", () -> write(SHARED, new Paid(null, Optional.empty())));
        assertRefused("`Paid.note`", () -> write(SHARED, new Paid(BigDecimal.ONE, Optional.of("\ud800"))));
        OffsetDateTime noon = OffsetDateTime.parse("2027-01-05T12:00+02:00");
        assertRefused("`Scheduled.until`",
            () -> write(ODD, new Scheduled(noon, noon.atZoneSameInstant(ZoneId.of("Europe/Berlin")))));
        assertEquals("{\"Scheduled\":{\"from\":\"2027-01-05T12:00:00+02:00\",\"until\":\"2027-01-05T10:00:00Z\"}}",
            write(ODD, new Scheduled(noon, noon.atZoneSameInstant(ZoneId.of("UTC")))));
        assertRefused("must be one of", () -> write(SHARED, null));
    }

    @Test
    void theApplicationsOwnSerializerGetsTheSameChecks() {
        Plain<Object> plain = new Plain<>(Object.class);
        assertRefused("`seats` lacks a key", () -> write(plain, Map.of("seats", Map.of(12, "ada"))));
        assertEquals("{\"seats\":[12]}", write(plain, Map.of("seats", new long[] {12})));
        assertEquals("{\"seat\":12}", write(new Plain<>(JsonNode.class), MAPPER.createObjectNode().put("seat", 12L)));
        assertRefused("`amount`", () -> read(plain, "{\"amount\":1234567890123456.78}"));
        assertEquals(Map.of("amount", 0.5), read(plain, "{ \"amount\": 5e-1 }"));
    }

    @Test
    void jacksonsAnnotationsApplyAndOtherMethodsAreNoFields() {
        assertEquals("{\"Renamed\":{\"to\":\"bob\",\"total\":5,\"memo\":null}}",
            write(ODD, read(ODD, "{\"Renamed\":{\"sum\":5,\"to\":\"bob\"}}")));
        assertRefused("`Renamed.total` is missing", () -> read(ODD, "{\"Renamed\":{\"to\":\"bob\"}}"));
    }

    @Test
    void aFieldMayBeASealedInterface() {
        Charged charged = new Charged(new Cash(), Optional.of(new Card("42")), List.of(new Card("17"), new Cash()));
        String json = "{\"Charged\":{\"method\":\"Cash\",\"fallback\":{\"Card\":{\"last_digits\":\"42\"}},"
            + "\"others\":[{\"Card\":{\"last_digits\":\"17\"}},\"Cash\"]}}";
        assertEquals(json, write(ODD, charged));
        assertEquals(charged, read(ODD, json.replace("\"17\"", "\"17\",\"brand\":\"x\"")));
        assertRefused("`Charged.fallback.Card.brand`",
            () -> read(ODD, json.replace("\"42\"", "\"42\",\"brand\":\"x\"")));
        assertRefused("`Charged.method`", () -> read(ODD, json.replaceFirst("Cash", "Cheque")));
    }

    @Test
    void enumsAreStoredByNameAndKeepTheirOrder() {
        String json = "{\"Timed\":{\"units\":[\"DAYS\",\"HOURS\"],\"counts\":{\"DAYS\":1,\"HOURS\":2}}}";
        assertEquals(json, write(ODD, read(ODD, json)));
    }

    @Test
    void aValueIsNeverConvertedSilently() {
        assertEquals(new Booked(5), read(ODD, "{\"Booked\":5}"));
        for (String seat : List.of("\"5\"", "5.5", "true", "null", "3000000000", "5,\"seat\":6", "5}}{")) {
            assertThrows(UndecodableChange.class, () -> read(ODD, "{\"Booked.v2\":{\"seat\":" + seat + "}}"), seat);
        }
        assertRefused("`Paid.note`", () -> read(SHARED, "{\"Paid\":{\"amount\":\"1\",\"note\":5}}"));
        assertRefused("`Paid.amount`", () -> read(SHARED, "{\"Paid\":{\"amount\":\"1e999999999\"}}"));
        assertRefused("does not know", () -> read(SHARED, "{\"type\":\"refunded\",\"cents\":5}"));
        assertRefused("`fee`", () -> read(SHARED, "{\"type\":\"paid\",\"cents\":5,\"fee\":1}"));
        assertEquals(new Paid(new BigDecimal("1234567890123456.78"), Optional.empty()),
            read(SHARED, "{\"Paid\":{\"amount\":1234567890123456.78}}"));
    }

    @Test
    void numbersAndEscapesAreSpelledAsInRust() {
        for (String ratio : List.of("2e+23", "5e-324", "1e+16", "1000000000000000.0", "0.00001", "-1.5e-6", "-0.0")) {
            String json = "{\"Counted\":{\"small\":1,\"large\":1,\"ratio\":" + ratio + ",\"done\":true}}";
            assertEquals(json, write(SHARED, read(SHARED, json)));
        }
        assertEquals("{\"Paid\":{\"amount\":\"200\",\"note\":\"\\u001f\"}}",
            write(SHARED, new Paid(new BigDecimal("2E+2"), Optional.of("\037"))));
    }

    @Test
    void aWrongDeclarationFailsAtOnce() {
        assertRefused("both stored as `Twin`", () -> TypedChanges.of(Twins.class));
        assertRefused("must be a record", () -> TypedChanges.of(Runnable.class));
        assertRefused("`Paid` is already", () -> SHARED.upcast(Paid.class, old -> old));
        assertRefused("only one", () -> SHARED.upcastUntyped(Integer.class, old -> null));
    }
}

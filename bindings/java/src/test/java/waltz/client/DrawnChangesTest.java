package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.reflect.ParameterizedType;
import java.lang.reflect.RecordComponent;
import java.lang.reflect.Type;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/** Draws changes, whose nesting and values depend on a seed. Each one comes back exactly, or is refused. */
class DrawnChangesTest {
    private static final TypedChanges<Node> CHANGES = TypedChanges.of(Node.class);
    private static final List<Class<?>> ANY = List.of(String.class, int.class, boolean.class, double.class,
        BigDecimal.class, UUID.class, Instant.class, TimeUnit.class, Empty.class);
    private static final int MAX_DEPTH = 5;

    private Random random;
    /** Whether the change has a value that JSON can't carry. */
    private boolean isUnfit;

    sealed interface Node { }

    record Empty() implements Node { }

    record Whole(byte tiny, int small, long large, BigInteger huge) implements Node { }

    record Fraction(float narrow, double wide, BigDecimal exact) implements Node { }

    record Text(String text, UUID id, TimeUnit unit, boolean flag) implements Node { }

    record Times(Instant at, LocalDate day, LocalTime time, LocalDateTime local, OffsetDateTime offset, Duration length)
        implements Node { }

    record Keys(Map<Long, Node> byNumber, Map<UUID, String> byId, Map<LocalDate, BigDecimal> byDay,
        Map<TimeUnit, Set<String>> byUnit) implements Node { }

    record Nested(Node first, Optional<Node> second, List<Optional<Node>> rest, Optional<List<Node>> more)
        implements Node { }

    record Undeclared(Object value) implements Node { }

    @Test
    void eachChangeComesBackExactlyOrIsRefused() throws ReflectiveOperationException {
        int refused = 0;
        long first = Long.getLong("waltz.seed", 0);
        for (long seed = first; seed < first + 3000; seed++) {
            random = new Random(seed * 0x9E3779B97F4A7C15L);
            isUnfit = false;
            Node change = (Node) draw(Node.class, 0);
            Node decoded;
            try {
                decoded = ChangeCodec.decode(CHANGES, ChangeCodec.encode(CHANGES, change).json(), true);
            } catch (IllegalArgumentException refusal) {
                assertTrue(isUnfit, "seed " + seed + ": " + refusal);
                assertTrue(refusal.getMessage().contains("the field `"), "seed " + seed + ": " + refusal);
                refused++;
                continue;
            }
            assertEquals(change, decoded, "seed " + seed);
            assertEquals(decoded, StateCopy.of(decoded), "seed " + seed);
            assertNull(StateComparison.of(decoded, StateCopy.of(decoded), StateComparison.Subject.TYPED_STATE));
        }
        assertTrue(refused > 300 && refused < 2000, refused + " changes were refused");
    }

    private Object draw(Type type, int depth) throws ReflectiveOperationException {
        if (type instanceof ParameterizedType generic) {
            return drawContainer(generic.getRawType(), generic.getActualTypeArguments(), depth + 1);
        }
        Class<?> raw = (Class<?>) type;
        if (raw == Node.class) {
            return draw(depth < MAX_DEPTH ? pick(List.of(raw.getPermittedSubclasses())) : Empty.class, depth);
        } else if (raw == Object.class) {
            int index = random.nextInt(ANY.size());
            isUnfit |= index > ANY.indexOf(double.class);
            return draw(ANY.get(index), depth);
        } else if (!raw.isRecord()) {
            return drawScalar(raw);
        }
        RecordComponent[] components = raw.getRecordComponents();
        Object[] values = new Object[components.length];
        for (int index = 0; index < values.length; index++) {
            boolean isNull = !components[index].getType().isPrimitive() && random.nextInt(100) == 0;
            isUnfit |= isNull;
            values[index] = isNull ? null : draw(components[index].getGenericType(), depth + 1);
        }
        return raw.getDeclaredConstructor(Arrays.stream(components).map(RecordComponent::getType).toArray(Class[]::new))
            .newInstance(values);
    }

    private Object drawContainer(Type raw, Type[] arguments, int depth) throws ReflectiveOperationException {
        List<Object> items = new ArrayList<>();
        Map<Object, Object> map = new HashMap<>();
        for (int count = random.nextInt(raw == Optional.class ? 2 : 3); count > 0; count--) {
            Object item = draw(arguments[0], depth);
            items.add(item);
            if (raw == Map.class) {
                map.put(item, draw(arguments[1], depth));
            }
        }
        return raw == Map.class ? map : raw == Set.class ? new HashSet<>(items)
            : raw == List.class ? items : items.stream().findAny();
    }

    private Object drawScalar(Class<?> type) {
        long bits = random.nextLong() >> random.nextInt(Long.SIZE);
        Instant at = Instant.ofEpochSecond(random.nextLong() >> (25 + random.nextInt(15)),
            pick(List.of(0, 120_000_000, 1000, random.nextInt(1_000_000_000))));
        OffsetDateTime offset = at.minusSeconds(random.nextBoolean() ? at.getEpochSecond() % 60 : 0)
            .atOffset(ZoneOffset.ofTotalSeconds(900 * (random.nextInt(97) - 48)));
        return switch (type.getSimpleName()) {
            case "boolean" -> bits < 0;
            case "byte" -> (Object) (byte) bits;
            case "int" -> (Object) (int) bits;
            case "long", "Long" -> (Object) bits;
            case "BigInteger" -> BigInteger.valueOf(bits).pow(random.nextInt(8));
            case "BigDecimal" -> new BigDecimal(BigInteger.valueOf(bits).pow(random.nextInt(4)), random.nextInt(40));
            case "float" -> (Object) (float) drawNumber(Float.intBitsToFloat(random.nextInt()), (float) bits);
            case "double" -> (Object) drawNumber(Double.longBitsToDouble(random.nextLong()), bits);
            case "String" -> drawText();
            case "UUID" -> new UUID(random.nextLong(), bits);
            case "TimeUnit" -> pick(List.of(TimeUnit.values()));
            case "Instant" -> at;
            case "LocalDate" -> offset.toLocalDate();
            case "LocalTime" -> offset.toLocalTime();
            case "LocalDateTime" -> offset.toLocalDateTime();
            case "OffsetDateTime" -> offset;
            case "Duration" -> Duration.ofNanos(bits);
            default -> throw new AssertionError(type);
        };
    }

    private double drawNumber(double any, double whole) {
        double number = random.nextInt(20) == 0 ? pick(List.of(Double.NaN, Double.NEGATIVE_INFINITY, -0.0))
            : pick(List.of(any, whole, whole / 100));
        isUnfit |= !Double.isFinite(number);
        return number;
    }

    private String drawText() {
        StringBuilder text = new StringBuilder();
        for (int count = random.nextInt(5); count > 0; count--) {
            text.append(pick(List.of("a", "\"", "\\", "\0", "\n", "é", "😀", "12", "1e5", "null", "\177")));
        }
        boolean isBroken = random.nextInt(30) == 0;
        isUnfit |= isBroken;
        return isBroken ? text + "\ud800" : text.toString();
    }

    private <T> T pick(List<T> choices) {
        return choices.get(random.nextInt(choices.size()));
    }
}

package waltz.client;

import java.math.BigDecimal;
import java.math.MathContext;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.OffsetDateTime;
import java.time.Period;
import java.time.YearMonth;
import java.time.ZonedDateTime;
import java.util.List;
import java.util.function.Function;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.JsonParser;
import tools.jackson.core.JsonToken;
import tools.jackson.databind.DatabindException;
import tools.jackson.databind.DeserializationContext;
import tools.jackson.databind.KeyDeserializer;
import tools.jackson.databind.SerializationContext;
import tools.jackson.databind.ValueDeserializer;
import tools.jackson.databind.ValueSerializer;
import tools.jackson.databind.module.SimpleModule;

/** The JSON of decimals, times and floating-point numbers. */
final class JsonScalars {
    /** Without a limit, a short text such as {@code 1e999999999} would take a gigabyte in plain notation. */
    private static final int MAX_DIGITS = 10_000;
    /** The exponents with which serde writes a number in plain notation. */
    private static final int MIN_PLAIN_DOUBLE = -5;
    private static final int MAX_PLAIN_DOUBLE = 15;
    private static final int MIN_PLAIN_FLOAT = -6;
    private static final int MAX_PLAIN_FLOAT = 12;

    private final SimpleModule module = new SimpleModule("scalars");

    private JsonScalars() {
        text(Instant.class, Instant::parse, Object::toString);
        text(LocalDate.class, LocalDate::parse, Object::toString);
        text(LocalTime.class, LocalTime::parse, JsonScalars::withSeconds);
        text(LocalDateTime.class, LocalDateTime::parse, JsonScalars::withSeconds);
        text(OffsetDateTime.class, OffsetDateTime::parse, it -> withSeconds(it.toLocalDateTime()) + it.getOffset());
        text(YearMonth.class, YearMonth::parse, Object::toString);
        text(Duration.class, Duration::parse, Object::toString);
        text(Period.class, Period::parse, Object::toString);
    }

    /** The spelling that Rust and Python share. It has no place for NaN or for the name of a time zone. */
    static SimpleModule shared() {
        JsonScalars scalars = new JsonScalars();
        scalars.text(BigDecimal.class, text -> limited(new BigDecimal(text)), it -> limited(it).toPlainString());
        scalars.text(ZonedDateTime.class, ZonedDateTime::parse,
            it -> withSeconds(it.toLocalDateTime()) + it.getOffset());
        ValueSerializer<Number> floating = new ValueSerializer<>() {
            @Override
            public void serialize(Number value, JsonGenerator generator, SerializationContext context) {
                if (!Double.isFinite(value.doubleValue())) {
                    throw DatabindException.from(generator, "JSON has no number for " + value);
                }
                generator.writeNumber(shortest(value));
            }
        };
        List.of(Double.class, double.class, Float.class, float.class)
            .forEach(type -> scalars.module.addSerializer(type, floating));
        return scalars.module;
    }

    /** A spelling that keeps everything that Java can tell apart. */
    static SimpleModule exact() {
        JsonScalars scalars = new JsonScalars();
        scalars.text(BigDecimal.class, BigDecimal::new, Object::toString);
        scalars.text(ZonedDateTime.class, ZonedDateTime::parse, Object::toString);
        return scalars.module;
    }

    /** Stores a type as a string, also as the key of a map. A decimal is also read from a number's digits. */
    private <T> void text(Class<T> type, Function<String, T> parse, Function<T, String> format) {
        module.addSerializer(type, new ValueSerializer<>() {
            @Override
            public void serialize(T value, JsonGenerator generator, SerializationContext context) {
                generator.writeString(format.apply(value));
            }
        }).addKeySerializer(type, new ValueSerializer<>() {
            @Override
            public void serialize(T value, JsonGenerator generator, SerializationContext context) {
                generator.writeName(format.apply(value));
            }
        }).addDeserializer(type, new ValueDeserializer<>() {
            @Override
            public T deserialize(JsonParser parser, DeserializationContext context) {
                JsonToken token = parser.currentToken();
                if (token != JsonToken.VALUE_STRING && !(token.isNumeric() && type == BigDecimal.class)) {
                    return type.cast(context.handleUnexpectedToken(type, parser));
                }
                return parse(parse, parser.getString(), context);
            }
        }).addKeyDeserializer(type, new KeyDeserializer() {
            @Override
            public Object deserializeKey(String key, DeserializationContext context) {
                return parse(parse, key, context);
            }
        });
    }

    private static <T> T parse(Function<String, T> parse, String text, DeserializationContext context) {
        try {
            return parse.apply(text);
        } catch (RuntimeException error) {
            throw DatabindException.from(context, error.getMessage(), error);
        }
    }

    private static BigDecimal limited(BigDecimal value) {
        if (value.scale() > MAX_DIGITS || (long) value.precision() - value.scale() > MAX_DIGITS) {
            throw new IllegalArgumentException("it has more than " + MAX_DIGITS + " digits on one side of its point");
        }
        return value;
    }

    private static String withSeconds(LocalDateTime time) {
        return time.toLocalDate() + "T" + withSeconds(time.toLocalTime());
    }

    private static String withSeconds(LocalTime time) {
        return time.getSecond() == 0 && time.getNano() == 0 ? time + ":00" : time.toString();
    }

    /** Returns the fewest digits that identify a number, in the notation of serde. */
    private static String shortest(Number value) {
        boolean isFloat = value instanceof Float;
        String text = value.toString();
        if (text.indexOf('E') < 0) {
            return text;
        }
        BigDecimal number = new BigDecimal(text).stripTrailingZeros();
        // Java prefers two digits that are closer, such as 4.9E-324 for 5e-324.
        BigDecimal rounded = number.round(new MathContext(1));
        if (isFloat ? rounded.floatValue() == value.floatValue() : rounded.doubleValue() == value.doubleValue()) {
            number = rounded;
        }
        int exponent = number.precision() - number.scale() - 1;
        if (exponent >= (isFloat ? MIN_PLAIN_FLOAT : MIN_PLAIN_DOUBLE)
            && exponent <= (isFloat ? MAX_PLAIN_FLOAT : MAX_PLAIN_DOUBLE)) {
            return number.setScale(Math.max(number.scale(), 1)).toPlainString();
        }
        return number.scaleByPowerOfTen(-exponent).toPlainString() + (exponent < 0 ? "e" : "e+") + exponent;
    }
}

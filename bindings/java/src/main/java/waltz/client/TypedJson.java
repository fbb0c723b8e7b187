package waltz.client;

import java.io.StringWriter;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import tools.jackson.core.JacksonException;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.JsonParser;
import tools.jackson.core.JsonToken;
import tools.jackson.databind.DatabindException;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.ObjectReader;
import tools.jackson.databind.ObjectWriter;
import tools.jackson.databind.exc.InvalidNullException;

/**
 * Reads and writes one type with Jackson. Only this class and those that it uses refer to Jackson, so that programs
 * without typed entities don't need it.
 */
final class TypedJson {
    private static final ObjectMapper CHANGES = JsonMappers.forChanges();

    private final ObjectReader reader;
    private final ObjectWriter writer;
    private final boolean hasNoFields;

    private TypedJson(ObjectMapper mapper, Class<?> type) {
        reader = mapper.readerFor(type);
        writer = mapper.writerFor(type);
        hasNoFields = Variants.hasNoFields(type);
    }

    static TypedJson ofChanges(Class<?> type) {
        return new TypedJson(CHANGES, type);
    }

    static TypedJson ofStates(Class<?> type) {
        return new TypedJson(JsonMappers.forStates(), type);
    }

    /** Returns the classes that a type gives to the parameters of a generic interface. */
    static List<Class<?>> typeArguments(Class<?> type, Class<?> generic) {
        JavaType[] arguments = CHANGES.getTypeFactory().findTypeParameters(CHANGES.constructType(type), generic);
        return Arrays.stream(arguments).<Class<?>>map(JavaType::getRawClass).toList();
    }

    /** Returns the name in {@code "Name"} or in {@code {"Name":…}}, and null for any other JSON. */
    static String nameOf(byte[] json) {
        try (JsonParser parser = CHANGES.createParser(json)) {
            JsonToken first = parser.nextToken();
            if (first == JsonToken.VALUE_STRING) {
                return parser.getString();
            }
            String name = first == JsonToken.START_OBJECT ? parser.nextName() : null;
            if (name == null) {
                return null;
            }
            parser.nextToken();
            return parser.skipChildren().nextToken() == JsonToken.END_OBJECT ? name : null;
        } catch (JacksonException error) {
            throw new UndecodableChange(describe(null, "read", error), error);
        }
    }

    /** Reads the value under the name that {@link #nameOf} has found, or with null the whole JSON. */
    Object read(String name, byte[] json) {
        try (JsonParser parser = reader.createParser(json)) {
            Object value;
            if (name == null) {
                value = reader.readValue(parser);
            } else if (parser.nextToken() == JsonToken.VALUE_STRING) {
                value = reader.readValue("{}");
            } else {
                parser.nextValue();
                value = reader.readValue(parser);
                parser.nextToken();
            }
            if (value == null || parser.nextToken() != null) {
                throw DatabindException.from(parser, value == null ? "it is null" : "more JSON follows it");
            }
            return value;
        } catch (JacksonException error) {
            throw new UndecodableChange(describe(name, "read", error), error);
        }
    }

    /** Writes a value under a name, or with null as the whole JSON. */
    byte[] write(String name, Object value) {
        // Jackson's generator for bytes would escape an unpaired surrogate, which Rust can't read. `getBytes` replaces
        // it, so the check of a new change refuses the text.
        StringWriter text = new StringWriter(128);
        try (JsonGenerator generator = writer.createGenerator(text)) {
            if (name == null) {
                writer.writeValue(generator, value);
            } else if (hasNoFields) {
                generator.writeString(name);
            } else {
                generator.writeStartObject();
                generator.writeName(name);
                writer.writeValue(generator, value);
                generator.writeEndObject();
            }
        } catch (JacksonException error) {
            throw new IllegalArgumentException(describe(name, "written", error), error);
        }
        return text.toString().getBytes(StandardCharsets.UTF_8);
    }

    private static String describe(String name, String action, JacksonException error) {
        List<JacksonException.Reference> steps = error.getPath();
        String path = Stream.concat(Stream.of(name), steps.stream().map(JacksonException.Reference::getPropertyName))
            .filter(Objects::nonNull).collect(Collectors.joining("."));
        String place = path.isEmpty() ? "the JSON" : (steps.isEmpty() ? "the change `" : "the field `") + path + "`";
        if (error instanceof InvalidNullException) {
            return place + " is missing or null; if it may be, make it an Optional";
        }
        return place + " can't be " + action + ": " + error.getOriginalMessage();
    }
}

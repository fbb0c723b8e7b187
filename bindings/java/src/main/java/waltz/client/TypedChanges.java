package waltz.client;

import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Function;

/**
 * Stores the records of a sealed interface in the JSON that Rust and Python also use, such as
 * {@code {"Paid":{"unit_price":"12.50"}}}. A {@link TypedEntity} has one, and any other {@link EntityType} can return
 * one from {@link EntityType#changes}. It is immutable, and needs {@code tools.jackson.core:jackson-databind}.
 *
 * <p>A record's components may be primitives, strings, {@code BigDecimal}, {@code BigInteger}, {@code UUID}, enums,
 * times and dates of {@code java.time}, records, sealed interfaces of records, and lists, sets and maps of those. Their
 * names are stored in snake case. A component is required unless it is an {@code Optional} or has an annotation named
 * {@code Nullable}. Jackson's annotations apply, and {@link StoredChange} declares versions and retired fields.
 *
 * @param <C> the changes
 */
public final class TypedChanges<C> implements Serializer<C> {
    private static final String JACKSON = "tools.jackson.databind.ObjectMapper";

    private final Class<C> type;
    private final Variants variants;
    /** The current changes and the upcasts, by their stored names. */
    private final Map<String, Form<C>> forms;
    /** Null without an untyped upcast. */
    private final Form<C> untyped;

    /** A type that changes are stored as, with the function that makes a current change of it. */
    private record Form<C>(TypedJson json, Function<Object, ? extends C> upcast, List<String> retired) {
        /** The prefix is the start of each retired path. */
        static <T, C> Form<C> of(String prefix, Class<T> type, Function<? super T, ? extends C> upcast) {
            Objects.requireNonNull(upcast, "the function");
            StoredChange stored = type.getAnnotation(StoredChange.class);
            String[] retired = stored == null ? new String[0] : stored.retired();
            // Class.cast would refuse the boxed value of a primitive type.
            @SuppressWarnings("unchecked")
            Function<Object, ? extends C> unchecked = (Function<Object, ? extends C>) upcast;
            List<String> paths = Arrays.stream(retired).map(prefix::concat).toList();
            return new Form<>(TypedJson.ofChanges(type), unchecked, paths);
        }
    }

    private TypedChanges(Class<C> type, Variants variants, Map<String, Form<C>> forms, Form<C> untyped) {
        this.type = type;
        this.variants = variants;
        this.forms = forms;
        this.untyped = untyped;
    }

    /**
     * Returns the serializer of a sealed interface of records, or of a single record.
     *
     * @throws IllegalArgumentException if the type is something else, or two records have the same stored name
     */
    public static <C> TypedChanges<C> of(Class<C> type) {
        requireJackson();
        Variants variants = new Variants(type);
        Map<String, Form<C>> forms = new HashMap<>();
        variants.byName().forEach((name, variant) -> forms.put(name, Form.of(name + ".", variant, type::cast)));
        return new TypedChanges<>(type, variants, forms, null);
    }

    /**
     * Returns a serializer that also reads the changes that are stored as an old record, and converts them. The old
     * record keeps its name and version with {@link StoredChange}. The function must be deterministic.
     *
     * @throws IllegalArgumentException if a current change or another upcast has the same stored name
     */
    public <T> TypedChanges<C> upcast(Class<T> old, Function<? super T, ? extends C> function) {
        return upcast(Variants.storedName(old), old, function);
    }

    /** Like {@link #upcast(Class, Function)}, for any type under a stored name, as in {@code {"Booked":5}}. */
    public <T> TypedChanges<C> upcast(String name, Class<T> old, Function<? super T, ? extends C> function) {
        Map<String, Form<C>> more = new HashMap<>(forms);
        if (more.put(name, Form.of(name + ".", old, function)) != null) {
            throw new IllegalArgumentException("`" + name + "` is already the name of a change or an upcast of "
                + type.getName() + "; give the newer record the next version with @StoredChange");
        }
        return new TypedChanges<>(type, variants, more, untyped);
    }

    /**
     * Returns a serializer that decodes the whole JSON of each change without a known name as the old type, and
     * converts it. The function must be deterministic, and return null or throw for a change that it does not know.
     *
     * @throws IllegalArgumentException if there already is such a function
     */
    public <T> TypedChanges<C> upcastUntyped(Class<T> old, Function<? super T, ? extends C> function) {
        if (untyped != null) {
            throw new IllegalArgumentException(type.getName() + " can have only one untyped upcast");
        }
        return new TypedChanges<>(type, variants, forms, Form.of("", old, function));
    }

    /** @throws IllegalArgumentException if the change has no JSON, for example because a number is not finite */
    @Override
    public byte[] serialize(C change) {
        String name = change == null ? null : variants.nameOf(change);
        if (name == null) {
            throw new IllegalArgumentException("a change must be one of " + variants.byName().keySet() + " of "
                + type.getName() + ", but is " + (change == null ? null : "a " + change.getClass().getName()));
        }
        return forms.get(name).json.write(name, change);
    }

    /** @throws IllegalArgumentException unless this program understands the change completely */
    @Override
    public C deserialize(byte[] json) {
        return ChangeCodec.decode(this, json, true);
    }

    /** Returns the names of the current changes and of the upcasts. */
    Set<String> names() {
        return forms.keySet();
    }

    ChangeCodec.Reading<C> read(byte[] json) {
        String found = TypedJson.nameOf(json);
        String name = found != null && forms.containsKey(found) ? found : null;
        Form<C> form = name == null ? untyped : forms.get(name);
        if (form == null) {
            throw unknown(found, null);
        }
        Object stored;
        try {
            stored = form.json.read(name, json);
        } catch (UndecodableChange error) {
            throw name == null ? unknown(found, error) : error;
        }
        return new ChangeCodec.Reading<>(() -> {
            C change = upcast(form, stored);
            if (change == null) {
                throw unknown(found, null);
            }
            return change;
        }, () -> {
            try {
                return form.json.write(name, stored);
            } catch (IllegalArgumentException error) {
                // For example, a number that is too large for a double has become infinite.
                throw new UndecodableChange(error.getMessage(), error, true);
            }
        }, form.retired);
    }

    private C upcast(Form<C> form, Object stored) {
        try {
            return form.upcast.apply(stored);
        } catch (RuntimeException error) {
            throw new UndecodableChange("the upcast has thrown " + Throwables.describe(error), error);
        }
    }

    private UndecodableChange unknown(String name, UndecodableChange cause) {
        String change = name == null ? "this change, which has no name" : "the change `" + name + "`";
        String detail = cause == null ? "" : ", and the untyped upcast can't read it (" + cause.getMessage() + ")";
        return new UndecodableChange("this program does not know " + change + detail + "; add it to "
            + type.getSimpleName() + ", or declare an upcast", cause);
    }

    static void requireJackson() {
        try {
            Class.forName(JACKSON, false, TypedChanges.class.getClassLoader());
        } catch (ClassNotFoundException missing) {
            throw new IllegalStateException("typed changes need Jackson 3; add the dependency "
                + "tools.jackson.core:jackson-databind", missing);
        }
    }
}

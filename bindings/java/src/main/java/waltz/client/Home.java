package waltz.client;

import java.util.Objects;
import java.util.function.UnaryOperator;

/**
 * The part of an entity's key that selects its partition. The log records it with the type's first change, and refuses
 * a program that has another one.
 */
public final class Home {
    /** The whole key. */
    public static final Home KEY = new Home("key", null, UnaryOperator.identity());

    /** Null for a function of the application. */
    final String form;
    final String text;
    private final UnaryOperator<String> function;

    private Home(String form, String text, UnaryOperator<String> function) {
        this.form = form;
        this.text = text;
        this.function = function;
    }

    /**
     * Returns the home that is the part before the first occurrence of a separator, or the whole key if it has none.
     *
     * @throws IllegalArgumentException if the separator is empty
     */
    public static Home before(String separator) {
        if (separator.isEmpty()) {
            throw new IllegalArgumentException("the separator of a home can't be empty");
        }
        return new Home("before", separator, key -> {
            int end = key.indexOf(separator);
            return end < 0 ? key : key.substring(0, end);
        });
    }

    /** Returns the same home for every key, so that all entities share one partition. */
    public static Home constant(String home) {
        Objects.requireNonNull(home, "the home");
        return new Home("constant", home, key -> home);
    }

    static Home computed(UnaryOperator<String> function) {
        return new Home(null, null, Objects.requireNonNull(function, "the function"));
    }

    /** Returns the home that a type uses: its declared one, unless it overrides {@link EntityType#home(String)}. */
    static Home usedBy(EntityType<?, ?> type) {
        try {
            boolean isDefault = type.getClass().getMethod("home", String.class).getDeclaringClass() == EntityType.class;
            return isDefault ? Objects.requireNonNull(type.home(), "the home") : computed(type::home);
        } catch (NoSuchMethodException e) {
            throw new AssertionError("every entity type has this method", e);
        }
    }

    /** Returns the home of a key. */
    public String of(String key) {
        return function.apply(key);
    }
}

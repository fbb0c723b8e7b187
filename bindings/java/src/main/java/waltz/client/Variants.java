package waltz.client;

import java.util.HashMap;
import java.util.Map;
import java.util.TreeMap;

/** The classes that implement a sealed interface, with the names under which they are stored. */
final class Variants {
    private final Map<String, Class<?>> classes = new TreeMap<>();
    private final Map<Class<?>, String> names = new HashMap<>();

    /** Takes a sealed interface, or a record that is its own only variant. */
    Variants(Class<?> type) {
        add(type);
    }

    static boolean isSealedInterface(Class<?> type) {
        return type.isInterface() && type.isSealed() && !StateParts.isInJdk(type);
    }

    /** Whether a variant is stored as its name alone. */
    static boolean hasNoFields(Class<?> type) {
        return type.isRecord() && StateParts.fieldsOf(type).isEmpty();
    }

    static String storedName(Class<?> type) {
        StoredChange stored = type.getAnnotation(StoredChange.class);
        if (stored == null) {
            return type.getSimpleName();
        }
        if (stored.version() < 1) {
            throw new IllegalArgumentException("the version of " + type.getName() + " must be at least 1");
        }
        String name = stored.name().isEmpty() ? type.getSimpleName() : stored.name();
        return stored.version() == 1 ? name : name + ".v" + stored.version();
    }

    Map<String, Class<?>> byName() {
        return classes;
    }

    /** Returns null if the value is not one of the variants. */
    String nameOf(Object value) {
        return names.get(value instanceof Enum<?> constant ? constant.getDeclaringClass() : value.getClass());
    }

    private void add(Class<?> type) {
        if (isSealedInterface(type)) {
            for (Class<?> permitted : type.getPermittedSubclasses()) {
                add(permitted);
            }
            return;
        }
        if (!type.isRecord() && !type.isEnum()) {
            throw new IllegalArgumentException(type.getName() + " must be a record or a sealed interface of records");
        }
        String name = storedName(type);
        Class<?> other = classes.put(name, type);
        if (other != null && other != type) {
            throw new IllegalArgumentException(other.getName() + " and " + type.getName() + " are both stored as `"
                + name + "`; give one of them another name or version with @StoredChange");
        }
        names.put(type, name);
    }
}

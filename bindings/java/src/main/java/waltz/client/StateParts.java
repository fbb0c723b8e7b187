package waltz.client;

import java.lang.reflect.Array;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Deque;
import java.util.IdentityHashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/** Looks inside the state of an entity by reflection, for the tasks "fields" and "contents" of the native client. */
final class StateParts {
    private static final ClassValue<List<Field>> FIELDS = new ClassValue<>() {
        @Override
        protected List<Field> computeValue(Class<?> type) {
            return findFields(type);
        }
    };
    private static final ClassValue<Boolean> HAS_OWN_EQUALITY = new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
            return declaresEquals(type);
        }
    };

    private StateParts() {
    }

    /** Lists the names and types of the fields, for each of the application's classes in a state. */
    static Set<String> fields(Object state) {
        Set<Class<?>> types = Collections.newSetFromMap(new IdentityHashMap<>());
        walk(state, value -> {
            if (value != null) {
                types.add(value.getClass());
            }
            return true;
        });
        Set<String> lists = new TreeSet<>();
        for (Class<?> type : types) {
            lists.add(fieldsOf(type).stream().map(field -> field.getName() + ":" + field.getGenericType().getTypeName())
                .sorted().collect(Collectors.joining(",")));
        }
        lists.remove("");
        return lists;
    }

    /** Returns each field of a state, with a text that changes whenever something inside it is modified. */
    static Map<String, String> contents(Object state) {
        Map<String, String> texts = new LinkedHashMap<>();
        texts.put("", fieldsOf(state.getClass()).isEmpty() ? describe(state) : describe(itemsOf(state)));
        for (Field field : fieldsOf(state.getClass())) {
            if (!isTransient(field)) {
                texts.put(field.getName(), describe(read(field, state)));
            }
        }
        return texts;
    }

    private static String describe(Object root) {
        StringBuilder text = new StringBuilder();
        walk(root, value -> {
            List<?> items = itemsOf(value);
            // The fields of a class with its own equality may include caches, which an immutable object can fill too.
            boolean isLeaf = value == null || items == null && (isShownAsText(value) || hasOwnEquality(value));
            if (!isLeaf) {
                text.append(value.getClass().getName()).append(items == null ? -1 : items.size());
            } else {
                text.append(value == null || isShownAsText(value) ? value : value.hashCode());
            }
            text.append('\0');
            return !isLeaf;
        });
        return text.toString();
    }

    /** Visits an object and everything in it but transient fields. The visitor returns whether to look inside. */
    private static void walk(Object root, Predicate<Object> visitor) {
        Set<Object> seen = Collections.newSetFromMap(new IdentityHashMap<>());
        Deque<Optional<Object>> pending = new ArrayDeque<>(List.of(Optional.ofNullable(root)));
        while (!pending.isEmpty()) {
            Object value = pending.pop().orElse(null);
            if (visitor.test(value) && value != null && !isShownAsText(value) && seen.add(value)) {
                List<?> items = itemsOf(value);
                if (items != null) {
                    items.forEach(item -> pending.push(Optional.ofNullable(item)));
                }
                fieldsOf(value.getClass()).stream().filter(field -> !isTransient(field))
                    .forEach(field -> pending.push(Optional.ofNullable(read(field, value))));
            }
        }
    }

    /** Returns what an array, a collection or another container of the JDK holds, and null for any other object. */
    static List<?> itemsOf(Object value) {
        List<Object> items = new ArrayList<>();
        if (value instanceof Collection<?> collection) {
            items.addAll(collection);
        } else if (value instanceof Map<?, ?> map) {
            map.forEach((key, item) -> Collections.addAll(items, key, item));
        } else if (value instanceof Optional<?> optional) {
            optional.ifPresent(items::add);
        } else if (value instanceof AtomicReference<?> reference) {
            items.add(reference.get());
        } else if (value != null && value.getClass().isArray()) {
            IntStream.range(0, Array.getLength(value)).forEach(index -> items.add(Array.get(value, index)));
        } else {
            return null;
        }
        return items;
    }

    /** Whether its {@code toString} shows all of it. Some of these classes are mutable, and have no {@code equals}. */
    static boolean isShownAsText(Object value) {
        boolean isScalar = value instanceof Number || value instanceof CharSequence || value instanceof AtomicBoolean;
        return value instanceof Enum || isScalar && isInJdk(value.getClass());
    }

    /** Whether {@code equals} is written for the object's class. The generated one of a record does not count. */
    static boolean hasOwnEquality(Object value) {
        return HAS_OWN_EQUALITY.get(value.getClass());
    }

    /** Returns the instance fields that the application declares, and that reflection may read. */
    static List<Field> fieldsOf(Class<?> type) {
        return FIELDS.get(type);
    }

    /** Whether {@link #fieldsOf} covers all of an object's state. */
    static boolean isOpen(Class<?> type) {
        for (Class<?> base = type; base != Object.class && base != Record.class; base = base.getSuperclass()) {
            if (isInJdk(base) || !base.getModule().isOpen(base.getPackageName(), StateParts.class.getModule())) {
                return false;
            }
        }
        return true;
    }

    static boolean isTransient(Field field) {
        return Modifier.isTransient(field.getModifiers());
    }

    static Object read(Field field, Object owner) {
        try {
            return field.get(owner);
        } catch (IllegalAccessException impossible) {
            throw new AssertionError(impossible);
        }
    }

    private static List<Field> findFields(Class<?> type) {
        List<Field> fields = new ArrayList<>();
        Class<?> base = type;
        for (; base != null && !isInJdk(base) && !base.isEnum(); base = base.getSuperclass()) {
            for (Field field : base.getDeclaredFields()) {
                if (!Modifier.isStatic(field.getModifiers()) && !field.isSynthetic() && field.trySetAccessible()) {
                    fields.add(field);
                }
            }
        }
        // Equal collections of a library may be built differently inside. A subclass of ArrayList adds its own state.
        boolean isCollection = Collection.class.isAssignableFrom(type) || Map.class.isAssignableFrom(type);
        boolean implementsItself = base == null || base == Object.class || Modifier.isAbstract(base.getModifiers());
        return isCollection && implementsItself ? List.of() : List.copyOf(fields);
    }

    private static boolean declaresEquals(Class<?> type) {
        try {
            Method equals = type.getMethod("equals", Object.class);
            boolean isGenerated = type.isRecord() && Modifier.isFinal(equals.getModifiers());
            return equals.getDeclaringClass() != Object.class && !(isGenerated && isOpen(type));
        } catch (NoSuchMethodException impossible) {
            throw new AssertionError(impossible);
        }
    }

    static boolean isInJdk(Class<?> type) {
        ClassLoader loader = type.getClassLoader();
        return loader == null || loader == ClassLoader.getPlatformClassLoader();
    }
}

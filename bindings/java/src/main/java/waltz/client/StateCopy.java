package waltz.client;

import java.lang.reflect.Array;
import java.lang.reflect.Constructor;
import java.lang.reflect.Field;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Modifier;
import java.lang.reflect.RecordComponent;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.URI;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.Currency;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.LinkedList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.PriorityQueue;
import java.util.Set;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.UUID;
import java.util.function.BiFunction;

/** Makes a deep copy of a typed state. It shares only what is immutable, and refuses a class that it does not know. */
final class StateCopy {
    private static final Set<Class<?>> IMMUTABLE = Set.of(String.class, Boolean.class, Character.class, Byte.class,
        Short.class, Integer.class, Long.class, Float.class, Double.class, BigInteger.class, BigDecimal.class,
        UUID.class, Currency.class, Locale.class, URI.class);
    private static final Set<Class<?>> MUTABLE_COLLECTIONS = Set.of(ArrayList.class, LinkedList.class, ArrayDeque.class,
        PriorityQueue.class, HashSet.class, LinkedHashSet.class, TreeSet.class);
    private static final Set<Class<?>> MUTABLE_MAPS =
        Set.of(HashMap.class, LinkedHashMap.class, TreeMap.class, EnumMap.class);
    private static final BiFunction<StateCopy, Object, Object> SHARE = (copy, value) -> value;
    private static final ClassValue<BiFunction<StateCopy, Object, Object>> COPIERS = new ClassValue<>() {
        @Override
        protected BiFunction<StateCopy, Object, Object> computeValue(Class<?> type) {
            return copierOf(type);
        }
    };

    /** The copy of each mutable part, so that two fields that share a list also do so in the copy. */
    private final Map<Object, Object> copies = new IdentityHashMap<>(4);

    private StateCopy() {
    }

    /** Throws IllegalArgumentException if the state has a part that can't be copied. */
    @SuppressWarnings("unchecked")
    static <S> S of(S state) {
        return (S) new StateCopy().copy(state);
    }

    private Object copy(Object value) {
        BiFunction<StateCopy, Object, Object> copier = value == null ? SHARE : COPIERS.get(value.getClass());
        if (copier == SHARE) {
            return value;
        }
        Object known = copies.isEmpty() ? null : copies.get(value);
        return known != null ? known : copier.apply(this, value);
    }

    private static BiFunction<StateCopy, Object, Object> copierOf(Class<?> type) {
        boolean isCollection = Collection.class.isAssignableFrom(type) || Map.class.isAssignableFrom(type);
        if (IMMUTABLE.contains(type) || Enum.class.isAssignableFrom(type) || type.getPackageName().equals("java.time")
            && !type.isArray()) {
            return SHARE;
        } else if (type.isArray()) {
            return StateCopy::copyArray;
        } else if (type == Optional.class) {
            return (copy, value) -> copy.copyOptional((Optional<?>) value);
        } else if (MUTABLE_COLLECTIONS.contains(type) || EnumSet.class.isAssignableFrom(type)) {
            return (copy, value) -> copy.copyCollection((Collection<?>) value);
        } else if (MUTABLE_MAPS.contains(type)) {
            return (copy, value) -> copy.copyMap((Map<?, ?>) value);
        } else if (isCollection && type.getName().startsWith("java.util.ImmutableCollections$")) {
            return (copy, value) -> copy.isShared(StateParts.itemsOf(value)) ? value : copy.copyUnmodifiable(value);
        } else if (isCollection && type.getName().matches("java\\.util\\.Collections\\$(Unmodifiable|Empty|Singl).*")) {
            return StateCopy::copyUnmodifiable;
        } else if (type == Arrays.asList().getClass()) {
            return (copy, value) -> Arrays.asList(((List<?>) value).stream().map(copy::copy).toArray());
        } else if (type.isRecord() && StateParts.isOpen(type)) {
            return recordCopier(type);
        }
        List<Field> fields = StateParts.fieldsOf(type);
        boolean isFinal = !isCollection && StateParts.isOpen(type)
            && fields.stream().allMatch(field -> Modifier.isFinal(field.getModifiers()));
        return (copy, value) -> {
            if (isFinal && copy.isShared(fields.stream().map(field -> StateParts.read(field, value)).toList())) {
                return value;
            }
            throw new IllegalArgumentException("a typed state can't hold a " + type.getName() + ", because the library "
                + "can't copy it; use records and the collections of java.util, or implement EntityType");
        };
    }

    private static BiFunction<StateCopy, Object, Object> recordCopier(Class<?> type) {
        RecordComponent[] components = type.getRecordComponents();
        Field[] fields = new Field[components.length];
        Constructor<?> constructor;
        try {
            for (int index = 0; index < fields.length; index++) {
                fields[index] = type.getDeclaredField(components[index].getName());
                fields[index].setAccessible(true);
            }
            constructor = type.getDeclaredConstructor(Arrays.stream(fields).map(Field::getType).toArray(Class[]::new));
            constructor.setAccessible(true);
        } catch (ReflectiveOperationException impossible) {
            throw new AssertionError(impossible);
        }
        // An application can extend BigDecimal and BigInteger, but has no reason to.
        if (Arrays.stream(fields).map(Field::getType).allMatch(it -> it.isPrimitive() || IMMUTABLE.contains(it))) {
            return SHARE;
        }
        return (copy, value) -> copy.copyRecord(value, fields, constructor);
    }

    private Object copyRecord(Object value, Field[] fields, Constructor<?> constructor) {
        Object[] parts = new Object[fields.length];
        boolean isShared = true;
        for (int index = 0; index < fields.length; index++) {
            Object part = StateParts.read(fields[index], value);
            parts[index] = copy(part);
            isShared &= parts[index] == part;
        }
        try {
            return isShared ? value : remember(value, constructor.newInstance(parts));
        } catch (InvocationTargetException error) {
            throw Throwables.rethrow("the constructor of a record has failed: ", error.getCause());
        } catch (ReflectiveOperationException impossible) {
            throw new AssertionError(impossible);
        }
    }

    private Object copyOptional(Optional<?> optional) {
        Object content = copy(optional.orElse(null));
        return content == optional.orElse(null) ? optional : Optional.of(content);
    }

    private Object copyArray(Object array) {
        int length = Array.getLength(array);
        Object copy = remember(array, Array.newInstance(array.getClass().getComponentType(), length));
        System.arraycopy(array, 0, copy, 0, length);
        if (copy instanceof Object[] items) {
            Arrays.setAll(items, index -> copy(items[index]));
        }
        return copy;
    }

    @SuppressWarnings("unchecked")
    private Object copyCollection(Collection<?> items) {
        Collection<?> empty;
        if (items instanceof ArrayList) {
            empty = new ArrayList<>(items.size());
        } else if (items instanceof EnumSet<?> constants) {
            return remember(items, constants.clone());
        } else if (items instanceof TreeSet<?> sorted) {
            empty = new TreeSet<>(sorted.comparator());
        } else if (items instanceof PriorityQueue<?> queue) {
            empty = new PriorityQueue<>(queue.comparator());
        } else if (items instanceof Set) {
            empty = items instanceof LinkedHashSet ? new LinkedHashSet<>() : new HashSet<>();
        } else {
            empty = items instanceof LinkedList ? new LinkedList<>() : new ArrayDeque<>();
        }
        return fill(remember(items, (Collection<Object>) empty), items);
    }

    /** A clone keeps the comparator or the access order. */
    @SuppressWarnings("unchecked")
    private Object copyMap(Map<?, ?> map) {
        Object clone = map instanceof HashMap<?, ?> hashed ? hashed.clone()
            : map instanceof TreeMap<?, ?> sorted ? sorted.clone() : ((EnumMap<?, ?>) map).clone();
        Map<Object, Object> copy = remember(map, (Map<Object, Object>) clone);
        if (isShared(map.keySet())) {
            copy.replaceAll((key, value) -> copy(value));
            return copy;
        }
        copy.clear();
        return fill(copy, map);
    }

    @SuppressWarnings("unchecked")
    private Object copyUnmodifiable(Object value) {
        Object copy;
        if (value instanceof SortedMap<?, ?> map) {
            copy = Collections.unmodifiableNavigableMap(
                fill(new TreeMap<>(((SortedMap<Object, ?>) map).comparator()), map));
        } else if (value instanceof Map<?, ?> map) {
            copy = Collections.unmodifiableMap(fill(new LinkedHashMap<>(), map));
        } else if (value instanceof SortedSet<?> set) {
            copy = Collections.unmodifiableNavigableSet(
                fill(new TreeSet<>(((SortedSet<Object>) set).comparator()), set));
        } else if (value instanceof Set<?> set) {
            copy = Collections.unmodifiableSet(fill(new LinkedHashSet<>(), set));
        } else {
            copy = Collections.unmodifiableList(fill(new ArrayList<>(), (Collection<?>) value));
        }
        return remember(value, copy);
    }

    private <T extends Collection<Object>> T fill(T copy, Collection<?> items) {
        items.forEach(item -> copy.add(copy(item)));
        return copy;
    }

    private <T extends Map<Object, Object>> T fill(T copy, Map<?, ?> map) {
        map.forEach((key, value) -> copy.put(copy(key), copy(value)));
        return copy;
    }

    private boolean isShared(Collection<?> parts) {
        for (Object part : parts) {
            if (copy(part) != part) {
                return false;
            }
        }
        return true;
    }

    private <T> T remember(Object original, T copy) {
        copies.put(original, copy);
        return copy;
    }
}

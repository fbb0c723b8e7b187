package waltz.client;

import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.time.ZonedDateTime;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.PriorityQueue;
import java.util.Set;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.concurrent.PriorityBlockingQueue;
import java.util.concurrent.locks.Lock;
import java.util.stream.Stream;

/**
 * Compares two states of an entity, for the task "compare" of the native client, or a change with its decoded JSON.
 *
 * <p>Collections, arrays, records and classes without {@code equals} are compared part by part, so that none of the
 * parts needs one. The {@link Subject} determines whether a class's own {@code equals} decides for it.
 */
final class StateComparison {
    private static final Object MISSING = new Object();
    private static final List<Class<?>> SHAPES = List.of(Map.class, Set.class, PriorityQueue.class, Collection.class);

    private final Subject subject;
    /** For each object of the first state, the objects of the second one that it was compared with. */
    private final Map<Object, Set<Object>> compared = new IdentityHashMap<>(1);
    private final Set<Object> metInOther = identitySet();
    /** The first difference that is not certain. */
    private Difference doubt;

    /** See {@code Difference} in {@code client/src/entities/model.rs}. */
    record Difference(String path, String detail, boolean isCertain) {
        Difference(String path, String detail) {
            this(path, detail, true);
        }
    }

    /** What is compared. */
    enum Subject {
        /** A class's own {@code equals} decides for it. */
        STATE,
        /** Only the classes of the JDK are compared by their {@code equals}. */
        TYPED_STATE,
        /**
         * Records are compared by their fields. Only values count, because {@code apply} always gets the decoded
         * change: sharing, comparators, and the classes of lists and whole numbers do not.
         */
        CHANGE
    }

    private StateComparison(Subject subject) {
        this.subject = subject;
    }

    /** Finds what {@code other} has differently from {@code state}. Returns null if there is nothing. */
    static Difference of(Object state, Object other) {
        return of(state, other, Subject.STATE);
    }

    static Difference of(Object state, Object other, Subject subject) {
        StateComparison comparison = new StateComparison(subject);
        Difference found = comparison.compare(state, other, "");
        return found != null || subject == Subject.CHANGE ? found : comparison.doubt;
    }

    private Difference compare(Object value, Object other, String path) {
        if (value == other || subject == Subject.CHANGE && value != null && isSameValue(value, other)) {
            return null;
        }
        if (value == null || other == null || shapeOf(value) != shapeOf(other)) {
            return new Difference(path, "is " + nameOf(other) + " instead of " + nameOf(value));
        }
        if (StateParts.isShownAsText(value)) {
            return value.toString().equals(other.toString()) ? null : new Difference(path, "has another value");
        }
        List<?> items = StateParts.itemsOf(value);
        // A decoder can close a cycle only through an object that it modifies later.
        boolean isTree = subject == Subject.CHANGE && (items != null || value instanceof Record);
        if (!isTree && !isNewPair(value, other, path)) {
            return null;
        }
        if (items != null) {
            Difference found = compareItems(value, other, items, path);
            return found != null || value.getClass() != other.getClass() ? found : compareFields(value, other, path);
        }
        if (usesOwnEquality(value)) {
            if (value.equals(other)) {
                return null;
            }
            Difference inner = new StateComparison(subject).compareFields(value, other, path);
            return inner != null ? inner : new Difference(path, "has another value");
        }
        boolean isForLocking = value.getClass() == Object.class || value instanceof Lock;
        if (!StateParts.isOpen(value.getClass()) && !isForLocking) {
            doubt(path, "can't be compared, because " + value.getClass().getName() + " has no equals");
        }
        return compareFields(value, other, path);
    }

    private boolean usesOwnEquality(Object value) {
        return StateParts.hasOwnEquality(value) && switch (subject) {
            case STATE -> true;
            case TYPED_STATE -> StateParts.isInJdk(value.getClass());
            case CHANGE -> !value.getClass().isRecord() || !StateParts.isOpen(value.getClass());
        };
    }

    /** Recognizes the usual parts of a change, and those that JSON gives back in another form with the same meaning. */
    private static boolean isSameValue(Object value, Object other) {
        if (value instanceof String || value instanceof Boolean) {
            return value.equals(other);
        } else if (value instanceof BigDecimal decimal && other instanceof BigDecimal its) {
            // Plain notation turns 1E+2 into 100.
            return Math.max(decimal.scale(), 0) == its.scale() && decimal.compareTo(its) == 0;
        } else if (isWhole(value)) {
            return value.equals(other) || isWhole(other) && value.toString().equals(other.toString());
        } else if (value instanceof ZonedDateTime time) {
            return time.withZoneSameLocal(time.getZone().normalized()).equals(other);
        }
        return isJsonTree(value) && isJsonTree(other) && value.toString().equals(other.toString());
    }

    private static boolean isWhole(Object value) {
        return value instanceof Long || value instanceof Integer || value instanceof Short || value instanceof Byte
            || value instanceof BigInteger;
    }

    /** The text of Jackson's JsonNode is its JSON, while its {@code equals} tells an int from a long. */
    private static boolean isJsonTree(Object value) {
        return value instanceof Iterable && value.getClass().getName().contains(".jackson.databind.node.");
    }

    /** If two fields hold one list in one state and two lists in the other, the next change may tell them apart. */
    private boolean isNewPair(Object value, Object other, String path) {
        Set<Object> partners = compared.computeIfAbsent(value, unused -> identitySet());
        if (!partners.add(other)) {
            return false;
        }
        boolean wasOtherMet = !metInOther.add(other);
        if ((partners.size() > 1 || wasOtherMet) && subject != Subject.CHANGE && isMutable(value)) {
            doubt(path, "shares an object with another part of the state before the snapshot or after it, but not in "
                + "both");
        }
        return true;
    }

    private static Set<Object> identitySet() {
        return Collections.newSetFromMap(new IdentityHashMap<>(1));
    }

    private Difference compareFields(Object value, Object other, String path) {
        for (Field field : StateParts.fieldsOf(value.getClass())) {
            String place = below(path, field.getName());
            Difference found = compare(StateParts.read(field, value), StateParts.read(field, other), place);
            if (found != null && StateParts.isTransient(field)) {
                // It may be a cache that is filled again when it is needed.
                doubt(found.path, found.detail);
            } else if (found != null) {
                return found;
            }
        }
        return null;
    }

    private static String below(String path, String name) {
        return path.isEmpty() ? name : path + "." + name;
    }

    private Difference compareItems(Object value, Object other, List<?> items, String path) {
        List<?> others = StateParts.itemsOf(other);
        if (items.size() != others.size()) {
            int each = value instanceof Map ? 2 : 1;
            return new Difference(path, "has " + others.size() / each + " items instead of " + items.size() / each);
        }
        if (isSorted(value) && !isSorted(other) && subject != Subject.CHANGE) {
            return new Difference(path, "is " + nameOf(other) + ", which is not sorted");
        }
        if (subject != Subject.CHANGE && isAccessOrdered(value) != isAccessOrdered(other)) {
            doubt(path, isAccessOrdered(value) ? "is no longer ordered by access" : "is now ordered by access");
        }
        // The items that are there may not show it, but the next one may get another position.
        if (hasComparator(value) != hasComparator(other)) {
            doubt(path, hasComparator(value) ? "has lost its comparator" : "has got a comparator");
        }
        if (subject == Subject.TYPED_STATE && (value instanceof EnumMap || value instanceof EnumSet)
            && value.getClass() != other.getClass()) {
            doubt(path, "is " + nameOf(other) + ", which does not keep the order of the constants");
        }
        // Equality ignores the order of these collections, but code that iterates over them does not.
        if (keepsInsertionOrder(value) && (other.getClass() == HashMap.class || other.getClass() == HashSet.class)) {
            doubt(path, "is " + nameOf(other) + ", which does not keep the order of insertion");
        }
        boolean isOrdered = isSorted(value) && isSorted(other);
        if (value instanceof Map<?, ?> map && !isOrdered) {
            Map<?, ?> otherMap = (Map<?, ?>) other;
            return compareUnordered(map.keySet(), otherMap.keySet(), forLookups(map), forLookups(otherMap), path);
        }
        if (value instanceof Set && !isOrdered || value instanceof PriorityQueue) {
            return compareUnordered((Collection<?>) value, others, null, null, path);
        }
        for (int index = 0; index < items.size(); index++) {
            Difference found = compare(items.get(index), others.get(index), path);
            if (found != null) {
                return found;
            }
        }
        return null;
    }

    /** The maps are null if the items are not keys. */
    private Difference compareUnordered(Collection<?> items, Collection<?> others, Map<?, ?> map, Map<?, ?> otherMap,
        String path) {
        if (subject == Subject.CHANGE && map != null && hasOnlyText(items) && hasOnlyText(others)) {
            return compareAsFields(map, otherMap, path);
        }
        Map<Object, List<Object>> unpaired = new HashMap<>();
        Iterator<?> othersInOrder = others.iterator();
        others.forEach(other -> unpaired.computeIfAbsent(other, unused -> new ArrayList<>(1)).add(other));
        for (Object item : items) {
            Object partner = takePartner(item, unpaired);
            if (partner == MISSING) {
                String missing = map == null ? "an item" : "a key";
                return new Difference(path, "lacks " + missing + " that is " + nameOf(item));
            }
            Difference found = compare(item, partner, path);
            if (found == null && map != null) {
                found = compare(map.get(item), otherMap.get(partner), path);
            }
            if (found != null) {
                return found;
            }
            if (othersInOrder.next() != partner && keepsInsertionOrder(map == null ? items : map)) {
                doubt(path, "has another order");
            }
        }
        return null;
    }

    /** In an untyped change, the keys of a map are the names of fields. */
    private Difference compareAsFields(Map<?, ?> map, Map<?, ?> other, String path) {
        for (Map.Entry<?, ?> entry : map.entrySet()) {
            String place = below(path, (String) entry.getKey());
            Difference found = other.containsKey(entry.getKey())
                ? compare(entry.getValue(), other.get(entry.getKey()), place) : new Difference(place, "is missing");
            if (found != null) {
                return found;
            }
        }
        return null;
    }

    private static boolean hasOnlyText(Collection<?> keys) {
        for (Object key : keys) {
            if (!(key instanceof String)) {
                return false;
            }
        }
        return true;
    }

    private Object takePartner(Object item, Map<Object, List<Object>> unpaired) {
        Object key = item;
        if (!unpaired.containsKey(item) && item != null && !StateParts.isInJdk(item.getClass())) {
            // It may be hashed by its identity.
            key = unpaired.keySet().stream().filter(Objects::nonNull).filter(other -> of(item, other, subject) == null)
                .findAny().orElse(item);
        }
        List<Object> equal = unpaired.get(key);
        if (equal == null) {
            return MISSING;
        }
        Object partner = equal.remove(equal.size() - 1);
        if (equal.isEmpty()) {
            unpaired.remove(key);
        }
        return partner;
    }

    private void doubt(String path, String detail) {
        if (doubt == null) {
            doubt = new Difference(path, detail, false);
        }
    }

    /** A serializer may choose another implementation of a collection. */
    private Class<?> shapeOf(Object value) {
        if (subject == Subject.CHANGE && value.getClass().isArray()) {
            return Collection.class;
        }
        for (Class<?> shape : SHAPES) {
            if (shape.isInstance(value)) {
                return shape;
            }
        }
        return value.getClass();
    }

    private static boolean isSorted(Object value) {
        return value instanceof SortedSet || value instanceof SortedMap;
    }

    /** Whether a collection orders its items by something other than their natural order. */
    private static boolean hasComparator(Object value) {
        Comparator<?> comparator = null;
        if (value instanceof SortedSet<?> set) {
            comparator = set.comparator();
        } else if (value instanceof SortedMap<?, ?> map) {
            comparator = map.comparator();
        } else if (value instanceof PriorityQueue<?> queue) {
            comparator = queue.comparator();
        } else if (value instanceof PriorityBlockingQueue<?> queue) {
            comparator = queue.comparator();
        }
        return comparator != null && comparator != Comparator.naturalOrder();
    }

    /** A lookup would change a map that is ordered by access. */
    private static Map<?, ?> forLookups(Map<?, ?> map) {
        return isAccessOrdered(map) ? new LinkedHashMap<>(map) : map;
    }

    /** Only an experiment on a clone reveals that. */
    private static boolean isAccessOrdered(Object value) {
        if (!(value instanceof LinkedHashMap<?, ?> map)) {
            return false;
        }
        @SuppressWarnings("unchecked")
        Map<Object, Object> clone = (Map<Object, Object>) map.clone();
        clone.clear();
        List.of(1, 2, 1).forEach(key -> clone.put(key, key));
        return clone.keySet().iterator().next().equals(2);
    }

    private static boolean keepsInsertionOrder(Object value) {
        return value instanceof LinkedHashSet || value instanceof LinkedHashMap;
    }

    /** A guess. It only decides whether sharing an object is a reason to refuse a snapshot. */
    private static boolean isMutable(Object value) {
        Class<?> type = value.getClass();
        if (value instanceof Collection || value instanceof Map) {
            // Persistent collections say so only in the names of their superclasses.
            return Stream.<Class<?>>iterate(type, Objects::nonNull, Class::getSuperclass)
                .noneMatch(base -> base.getName().matches(".*(Immutable|Unmodifiable|Empty|Singleton).*"));
        }
        return type.isArray() || StateParts.fieldsOf(type).stream()
            .anyMatch(field -> !Modifier.isFinal(field.getModifiers()));
    }

    private static String nameOf(Object value) {
        return value == null ? "null" : "of type " + value.getClass().getSimpleName();
    }
}

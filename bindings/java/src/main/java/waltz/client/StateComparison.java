package waltz.client;

import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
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
 * Compares two states of an entity, for the task "compare" of the native client.
 *
 * <p>A class's own {@code equals} decides for it. Collections, arrays, records and classes without {@code equals} are
 * compared part by part, so that none of the parts needs one.
 */
final class StateComparison {
    private static final Object MISSING = new Object();

    /** For each object of the first state, the objects of the second one that it was compared with. */
    private final Map<Object, Set<Object>> compared = new IdentityHashMap<>();
    private final Set<Object> metInOther = identitySet();
    /** The first difference that is not certain. */
    private Difference doubt;

    /** See {@code Difference} in {@code client/src/entities/model.rs}. */
    record Difference(String path, String detail, boolean isCertain) {
        Difference(String path, String detail) {
            this(path, detail, true);
        }
    }

    private StateComparison() {
    }

    /** Finds what {@code other} has differently from {@code state}. Returns null if there is nothing. */
    static Difference of(Object state, Object other) {
        StateComparison comparison = new StateComparison();
        Difference found = comparison.compare(state, other, "");
        return found != null ? found : comparison.doubt;
    }

    private Difference compare(Object value, Object other, String path) {
        if (value == other) {
            return null;
        }
        if (value == null || other == null || shapeOf(value) != shapeOf(other)) {
            return new Difference(path, "is " + nameOf(other) + " instead of " + nameOf(value));
        }
        if (StateParts.isShownAsText(value)) {
            return value.toString().equals(other.toString()) ? null : new Difference(path, "has another value");
        }
        if (!isNewPair(value, other, path)) {
            return null;
        }
        List<?> items = StateParts.itemsOf(value);
        if (items != null) {
            Difference found = compareItems(value, other, items, path);
            return found != null || value.getClass() != other.getClass() ? found : compareFields(value, other, path);
        }
        if (StateParts.hasOwnEquality(value)) {
            if (value.equals(other)) {
                return null;
            }
            Difference inner = new StateComparison().compareFields(value, other, path);
            return inner != null ? inner : new Difference(path, "has another value");
        }
        boolean isForLocking = value.getClass() == Object.class || value instanceof Lock;
        if (!StateParts.isOpen(value.getClass()) && !isForLocking) {
            doubt(path, "can't be compared, because " + value.getClass().getName() + " has no equals");
        }
        return compareFields(value, other, path);
    }

    /** If two fields hold one list in one state and two lists in the other, the next change may tell them apart. */
    private boolean isNewPair(Object value, Object other, String path) {
        Set<Object> partners = compared.computeIfAbsent(value, unused -> identitySet());
        if (!partners.add(other)) {
            return false;
        }
        boolean wasOtherMet = !metInOther.add(other);
        if ((partners.size() > 1 || wasOtherMet) && isMutable(value)) {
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
            String place = path.isEmpty() ? field.getName() : path + "." + field.getName();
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

    private Difference compareItems(Object value, Object other, List<?> items, String path) {
        List<?> others = StateParts.itemsOf(other);
        if (items.size() != others.size()) {
            int each = value instanceof Map ? 2 : 1;
            return new Difference(path, "has " + others.size() / each + " items instead of " + items.size() / each);
        }
        if (isSorted(value) && !isSorted(other)) {
            return new Difference(path, "is " + nameOf(other) + ", which is not sorted");
        }
        // The items that are there may not show it, but the next one may get another position.
        if (hasComparator(value) != hasComparator(other)) {
            doubt(path, hasComparator(value) ? "has lost its comparator" : "has got a comparator");
        }
        // Equality ignores the order of these collections, but code that iterates over them does not.
        if (keepsInsertionOrder(value) && (other.getClass() == HashMap.class || other.getClass() == HashSet.class)) {
            doubt(path, "is " + nameOf(other) + ", which does not keep the order of insertion");
        }
        if (value instanceof Map<?, ?> map && !isSorted(value)) {
            return compareUnordered(map.keySet(), ((Map<?, ?>) other).keySet(), map, (Map<?, ?>) other, path);
        }
        if (value instanceof Set && !isSorted(value) || value instanceof PriorityQueue) {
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

    private static Object takePartner(Object item, Map<Object, List<Object>> unpaired) {
        Object key = item;
        if (!unpaired.containsKey(item) && item != null && !StateParts.isInJdk(item.getClass())) {
            // It may be hashed by its identity.
            key = unpaired.keySet().stream().filter(Objects::nonNull).filter(other -> of(item, other) == null)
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
    private static Class<?> shapeOf(Object value) {
        for (Class<?> shape : List.of(Map.class, Set.class, PriorityQueue.class, Collection.class)) {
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

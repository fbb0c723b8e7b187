package waltz.client;

import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.List;

/** The changes that a worker handles. Without any types, it handles all changes of the entities. */
record Subscription(Entities<?, ?> entities, List<Class<?>> types) {
    /** A job for one change. */
    record Chosen(Job job, Object change) {
    }

    /** Returns the stored names of the changes, or none for all. */
    List<String> names() {
        List<String> names = new ArrayList<>();
        types.forEach(type -> addNames(type, names));
        return names;
    }

    private static void addNames(Class<?> type, List<String> names) {
        boolean isAbstract = !type.isEnum() && !type.isArray() && Modifier.isAbstract(type.getModifiers());
        if (!isAbstract) {
            names.add(Variants.storedName(type));
        } else if (!type.isSealed()) {
            throw new IllegalArgumentException("a worker cannot subscribe to " + type.getName()
                + ", which is abstract and not sealed; name the classes of its changes");
        }
        if (type.isSealed() && !type.isEnum()) {
            List.of(type.getPermittedSubclasses()).forEach(permitted -> addNames(permitted, names));
        }
    }

    /** Takes the job of a whole transaction. Returns null if no subscribed change is left for the handler. */
    Chosen choose(Job whole, Handle asker) {
        List<Object> subscribed = new ArrayList<>();
        Object next = asker.ask("next_change");
        while (next instanceof byte[] data) {
            Object change = decode(data, whole.transaction());
            String otherName = null;
            if (types.isEmpty() || types.stream().anyMatch(type -> type.isInstance(change))) {
                subscribed.add(change);
            } else {
                otherName = change == null ? "null" : Variants.storedName(
                    change instanceof Enum<?> constant ? constant.getDeclaringClass() : change.getClass());
            }
            next = asker.ask(Request.of("classify_change").put(otherName));
        }
        if (!(asker.ask("choose_change") instanceof List<?> chosen)) {
            return null;
        }
        Job job = new Job((String) chosen.get(0), (String) chosen.get(1), whole.attempt(), whole.transaction());
        return new Chosen(job, subscribed.getFirst());
    }

    private Object decode(byte[] change, Transaction transaction) {
        try {
            return entities.decode(change, transaction);
        } catch (RuntimeException error) {
            throw new UnreadableException(error.toString(), transaction.getPartitionId(), transaction.transactionId);
        }
    }
}

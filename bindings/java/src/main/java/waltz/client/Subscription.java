package waltz.client;

import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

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
        List<? extends Map.Entry<String, ?>> changes = decode(whole.transaction());
        List<List<Object>> subscribed = new ArrayList<>();
        List<List<Object>> others = new ArrayList<>();
        for (int index = 0; index < changes.size(); index++) {
            Object change = changes.get(index).getValue();
            if (types.isEmpty() || types.stream().anyMatch(type -> type.isInstance(change))) {
                subscribed.add(List.of(index, changes.get(index).getKey()));
            } else if (change != null) {
                Class<?> type = change instanceof Enum<?> constant ? constant.getDeclaringClass() : change.getClass();
                others.add(List.of(index, Variants.storedName(type)));
            }
        }
        if (!(asker.ask("choose_change", subscribed, others) instanceof List<?> chosen)) {
            return null;
        }
        Map.Entry<String, ?> change = changes.get(((Long) chosen.get(0)).intValue());
        Job job = new Job((String) chosen.get(1), change.getKey(), whole.attempt(), whole.transaction());
        return new Chosen(job, change.getValue());
    }

    private List<? extends Map.Entry<String, ?>> decode(Transaction transaction) {
        try {
            return entities.changes(transaction);
        } catch (RuntimeException error) {
            throw new UnreadableException(error.toString(), transaction.getPartitionId(), transaction.transactionId);
        }
    }
}

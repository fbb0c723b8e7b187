package waltz.client;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;

/** Keeps the states of one {@link Entities}, and performs the tasks of {@code bridge/src/entities/remote.rs}. */
final class EntityWorker<S, C> implements Runnable {
    private static final String NOT_NULL = "the state of an entity cannot be null";

    /** The decisions in flight. Each returns its encoded changes. */
    final Map<Long, Function<List<S>, List<List<byte[]>>>> calls = new ConcurrentHashMap<>();

    private final Map<Object, S> states = new HashMap<>();
    private final Handle entities;
    private final EntityType<S, C> type;
    private int applied;

    EntityWorker(Handle entities, EntityType<S, C> type) {
        this.entities = entities;
        this.type = type;
    }

    @Override
    public void run() {
        Request next = Request.of("next");
        Object ready = null;
        while ((ready == null ? Completions.nextOf(entities, next) : ready) instanceof List<?> task) {
            // An interrupt of the application's code must not affect the next task.
            Thread.interrupted();
            Request reply;
            try {
                reply = Request.of("answer").put(perform(task));
            } catch (Throwable error) {
                reply = Request.of("fail", error.toString(), applied);
            }
            ready = entities.ask(reply);
        }
        states.clear();
        entities.release();
    }

    private Object perform(List<?> task) {
        Object subject = task.get(1);
        switch ((String) task.get(0)) {
            case "decide" -> {
                List<S> copies = ((List<?>) task.get(2)).stream().map(states::get).map(type::copy).toList();
                // An interrupted call is no longer in the table.
                return calls.getOrDefault(subject, unused -> null).apply(copies);
            }
            case "home" -> {
                return type.home((String) subject);
            }
            case "save" -> {
                // A serializer that modifies the state, for example by draining a queue, only gets a copy.
                return snapshots().serialize(type.copy(states.get(subject)));
            }
            case "compare" -> {
                StateComparison.Difference found = StateComparison.of(states.get(subject), states.get(task.get(2)));
                return found == null ? null : List.of(found.path(), found.detail(), found.isCertain());
            }
            case "fields" -> {
                return StateParts.fields(states.get(subject));
            }
            case "contents" -> {
                return StateParts.contents(states.get(subject));
            }
            case "apply" -> apply(subject, (List<?>) task.get(2));
            // The copy separates the state from a constant that `initial` may return each time.
            case "initial" -> put(subject, type.copy(Objects.requireNonNull(type.initial(), NOT_NULL)));
            case "copy" -> put(subject, type.copy(states.get(task.get(2))));
            case "restore" -> put(subject, snapshots().deserialize((byte[]) task.get(2)));
            case "drop" -> ((List<?>) subject).forEach(states::remove);
            default -> throw new IllegalStateException("the jar and its native library are of different releases");
        }
        return null;
    }

    private void apply(Object state, List<?> changes) {
        for (applied = 0; applied < changes.size(); applied++) {
            C change = type.changes().deserialize((byte[]) changes.get(applied));
            if (state != null) {
                put(state, type.apply(states.get(state), change));
            }
        }
    }

    private void put(Object number, S state) {
        states.put(number, Objects.requireNonNull(state, NOT_NULL));
    }

    private Serializer<S> snapshots() {
        return type.snapshots().orElseThrow().serializer();
    }
}

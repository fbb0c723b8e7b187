package waltz.client;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Keeps the states of a client's entities of all types, and performs the tasks of {@code bridge/src/entities/} until
 * the client closes. Whatever the application's code throws fails only the task that has called it.
 */
final class EntityWorker implements Runnable {
    static final String NOT_NULL = "the state of an entity cannot be null";

    final Handle entities;
    /** The decisions in flight, by number. A call that was interrupted or has timed out is no longer here. */
    final Map<Object, EntityCall<?>> calls = new ConcurrentHashMap<>();

    /** The native library passes each type only its own states. */
    private final Map<Object, EntityType<Object, Object>> types = new ConcurrentHashMap<>();
    private final Map<Object, Object> states = new HashMap<>();
    /** How many changes the current task has applied, and whether it has decoded the next one. */
    private int applied;
    private boolean isDecoded;
    /** How far the task {@code all} has got. */
    private int step;

    EntityWorker(Handle entities) {
        this.entities = entities;
    }

    /** Makes the call that opens a type, whose tasks then have this number. Any thread may call this. */
    @SuppressWarnings("unchecked")
    void open(long number, EntityType<?, ?> type, Request call) {
        types.put(number, (EntityType<Object, Object>) type);
        try {
            entities.ask(call);
        } catch (RuntimeException refused) {
            types.remove(number);
            throw refused;
        }
    }

    @Override
    public void run() {
        Request next = Request.of("next");
        Object ready = null;
        while ((ready == null ? Completions.nextOf(entities, next) : ready) instanceof List<?> task) {
            // An interrupt of the application's code must not affect the next task.
            Thread.interrupted();
            applied = 0;
            isDecoded = false;
            Request reply;
            try {
                reply = Request.of("answer").put(perform(task));
            } catch (Throwable error) {
                reply = Request.of("fail", Throwables.describe(error), applied, isDecoded, step);
            }
            ready = entities.ask(reply);
        }
        states.clear();
        entities.release();
    }

    private Object perform(List<?> task) {
        switch ((String) task.get(0)) {
            case "decide" -> {
                return decide(calls.get(task.get(1)), (List<?>) task.get(2));
            }
            case "all" -> {
                List<?> tasks = (List<?>) task.get(1);
                for (step = 0; step < tasks.size(); step++) {
                    perform((List<?>) tasks.get(step));
                }
                return null;
            }
            case "drop" -> {
                ((List<?>) task.get(1)).forEach(states::remove);
                return null;
            }
            default -> {
                return perform(task, types.get(task.get(1)), task.get(2));
            }
        }
    }

    private Object perform(List<?> task, EntityType<Object, Object> type, Object subject) {
        switch ((String) task.get(0)) {
            case "home" -> {
                return type.home((String) subject);
            }
            case "save" -> {
                // A serializer that modifies the state, for example by draining a queue, only gets a copy.
                return snapshotsOf(type).serialize(type.copy(states.get(subject)));
            }
            case "compare" -> {
                Object state = states.get(subject);
                Object other = states.get(task.get(3));
                StateComparison.Difference found = type instanceof TypedEntity
                    ? StateComparison.of(state, other, StateComparison.Subject.TYPED_STATE)
                    : StateComparison.of(state, other);
                return found == null ? null : List.of(found.path(), found.detail(), found.isCertain());
            }
            case "fields" -> {
                return StateParts.fields(states.get(subject));
            }
            case "contents" -> {
                return StateParts.contents(states.get(subject));
            }
            case "apply" -> ScopedValue
                .where(Vault.BEFORE_DECRYPT, () -> entities.ask("before_decrypt", task.get(4) != null))
                .run(() -> apply((Long) task.get(1), subject, (List<?>) task.get(3), task.get(4),
                    (Long) task.get(5) != 0));
            // The copy separates the state from a constant that `initial` may return each time.
            case "initial" -> put(subject, type.copy(Objects.requireNonNull(type.initial(), NOT_NULL)));
            case "copy" -> put(subject, type.copy(states.get(task.get(3))));
            case "try_copy" -> Objects.requireNonNull(type.copy(states.get(subject)), NOT_NULL);
            case "restore" -> put(subject, snapshotsOf(type).deserialize((byte[]) task.get(3)));
            default -> throw new IllegalStateException("the jar and its native library are of different releases");
        }
        return null;
    }

    private Object decide(EntityCall<?> call, List<?> typesAndStates) {
        if (call == null) {
            return null;
        }
        List<Object> copies = new ArrayList<>(typesAndStates.size());
        for (Object item : typesAndStates) {
            List<?> pair = (List<?>) item;
            copies.add(types.get(pair.get(0)).copy(states.get(pair.get(1))));
        }
        return call.run(copies, new Attachments(entities));
    }

    /** Without a state, it only decodes the changes. The decision is null unless they are its new changes. */
    private void apply(long typeNumber, Object state, List<?> changes, Object decision, boolean isStrict) {
        EntityType<Object, Object> type = types.get(typeNumber);
        EntityCall<?> call = decision == null ? null : calls.get(decision);
        try {
            for (; applied < changes.size(); applied++) {
                isDecoded = false;
                byte[] json = (byte[]) changes.get(applied);
                Object kept = call == null ? null : call.takeDecoded(typeNumber, json);
                Object change = kept != null ? kept : ChangeCodec.decode(type.changes(), json, isStrict);
                isDecoded = true;
                if (state != null) {
                    put(state, type.apply(states.get(state), change));
                }
            }
        } catch (Throwable error) {
            if (call != null) {
                call.reject(error);
            }
            throw error;
        }
    }

    private void put(Object number, Object state) {
        states.put(number, Objects.requireNonNull(state, NOT_NULL));
    }

    private static Serializer<Object> snapshotsOf(EntityType<Object, Object> type) {
        return type.snapshots().orElseThrow().serializer();
    }
}

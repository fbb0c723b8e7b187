package waltz.client;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * Gives one run of a {@linkplain WaltzClient#decide decision} the states of its entities, and collects its changes.
 * They are committed atomically, or dropped if the decision throws. After the decision has returned, the methods throw
 * {@link IllegalStateException}.
 */
public final class EntityContext {
    private final List<? extends EntityRef<?, ?>> entities;
    private final List<Object> states;
    private final Attachments attachments;
    /** The position of each entity. Null until it is needed. */
    private Map<EntityRef<?, ?>, Integer> indexes;
    /** The encoded changes of each entity. Null until there is a change. */
    private List<List<byte[]>> changes;
    private final Map<Encoded, Object> decoded = new HashMap<>();

    /** The number of a type, and the JSON of one of its changes. */
    private record Encoded(long type, ByteBuffer json) {
    }

    EntityContext(List<? extends EntityRef<?, ?>> entities, List<Object> states, Attachments attachments) {
        this.entities = entities;
        this.states = states;
        this.attachments = attachments;
    }

    /**
     * Returns this run's copy of an entity's latest state. It does not show the changes that this run has added.
     *
     * @throws IllegalArgumentException if the entity was not passed to {@link WaltzClient#decide}
     */
    @SuppressWarnings("unchecked")
    public synchronized <S> S state(EntityRef<S, ?> entity) {
        return (S) states.get(indexOf(entity));
    }

    /**
     * Adds a change of an entity, after those that it already has.
     *
     * @throws IllegalArgumentException if the entity was not passed to {@link WaltzClient#decide}
     */
    public synchronized <C> EntityContext change(EntityRef<?, C> entity, C change) {
        add(indexOf(entity), entity.handle.encode(change));
        return this;
    }

    /** Returns the object that takes the decision's timers, messages, other transactions, tags and conditions. */
    public Attachments attachments() {
        attachments.requireRunning();
        return attachments;
    }

    /** The states in the order of the entities. */
    List<Object> states() {
        return states;
    }

    synchronized void add(int index, ChangeCodec.Written change) {
        if (changes == null) {
            changes = new ArrayList<>(Collections.nCopies(states.size(), List.of()));
        }
        if (changes.get(index).isEmpty()) {
            changes.set(index, new ArrayList<>());
        }
        changes.get(index).add(change.json());
        decoded.put(new Encoded(entities.get(index).handle.number, ByteBuffer.wrap(change.json())), change.decoded());
    }

    /** Returns a change of this run that is already decoded, or null. Only once, because apply may modify it. */
    synchronized Object takeDecoded(long type, byte[] json) {
        return decoded.remove(new Encoded(type, ByteBuffer.wrap(json)));
    }

    /** Returns a list of encoded changes for each entity, or null if the decision has nothing to append. */
    synchronized List<List<byte[]>> proposal() {
        return changes != null || attachments.isEmpty() ? changes : Collections.nCopies(states.size(), List.of());
    }

    private int indexOf(EntityRef<?, ?> entity) {
        attachments.requireRunning();
        if (indexes == null) {
            indexes = new HashMap<>();
            for (int index = 0; index < entities.size(); index++) {
                indexes.put(entities.get(index), index);
            }
        }
        Integer index = indexes.get(entity);
        if (index == null) {
            throw new IllegalArgumentException("the decision uses the entity " + entity + ", but was called with "
                + entities + "; pass the same reference to decide");
        }
        return index;
    }
}

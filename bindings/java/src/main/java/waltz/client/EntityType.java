package waltz.client;

import java.util.Optional;
import java.util.OptionalInt;

/**
 * Describes an event-sourced aggregate, such as an account. An entity's state is the initial state with all of its
 * changes applied. {@link TypedEntity} implements this interface for a state and changes that are records.
 *
 * @param <S> the state
 * @param <C> the changes
 */
public interface EntityType<S, C> {
    /** Returns the name of this type in the log. The entity with the key {@code 7} has the lock {@code kind=7}. */
    String kind();

    /** Returns a new state without changes. */
    S initial();

    /**
     * Returns the state after a change, which may be the given object, modified. It must be deterministic, and throw
     * for an unknown change.
     */
    S apply(S state, C change);

    /** Returns a copy that shares nothing mutable with the state. An immutable state is its own copy. */
    S copy(S state);

    /**
     * Returns the conversion of changes to and from JSON, such as {@link TypedChanges}. It must be able to read all
     * earlier changes, with all of their fields and digits, and give each new change back as it was.
     */
    Serializer<C> changes();

    /** Returns the part of a key that selects the partition. Entities of one decision need the same partition. */
    default Home home() {
        return Home.KEY;
    }

    /**
     * Returns the home of a key. Override it only if no {@link Home} fits. The log can't record a function, so each new
     * entity then costs a search of the type's partitions and one more append.
     */
    default String home(String key) {
        return home().of(key);
    }

    /**
     * Enables snapshots: a state is appended to the log whenever its history has grown long. A snapshot is written only
     * if it restores to the same state; otherwise a warning names the field. A class's own {@code equals} decides that,
     * if it has one. Snapshots that were written for other fields are ignored.
     */
    default Optional<Snapshots<S>> snapshots() {
        return Optional.empty();
    }

    /** Returns how many entities are cached, if not 100,000. */
    default OptionalInt capacity() {
        return OptionalInt.empty();
    }

    /**
     * How snapshots are stored.
     *
     * @param <S> the state
     * @param version increase it when {@link EntityType#apply} changes; other versions are ignored
     * @param serializer the conversion of states to and from JSON
     */
    record Snapshots<S>(int version, Serializer<S> serializer) {
    }
}

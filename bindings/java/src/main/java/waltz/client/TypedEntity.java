package waltz.client;

import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.TreeSet;
import java.util.function.Function;
import java.util.function.UnaryOperator;

/**
 * An entity type whose state and changes are records, so that the library can store, copy and compare them. It is
 * immutable, and needs {@code tools.jackson.core:jackson-databind}.
 *
 * <p>A state may hold what a change may hold (see {@link TypedChanges}), and null. Each decision gets a deep copy of
 * it. For a state with other mutable classes, implement {@link EntityType}.
 *
 * @param <S> the state
 * @param <C> the changes
 */
public final class TypedEntity<S extends EntityState<S, C>, C> implements EntityType<S, C> {
    private final String kind;
    private final Class<S> stateType;
    private final S initial;
    private final TypedChanges<C> changes;
    private final Home home;
    private final OptionalInt capacity;
    /** Null without snapshots. */
    private final Snapshots<S> snapshots;

    /**
     * Writes and restores snapshots.
     *
     * @param servesOnlyThisCode whether the identity of the code takes the place of a version
     */
    record States<S>(Class<S> type, TypedJson json, boolean servesOnlyThisCode) implements Serializer<S> {
        @Override
        public byte[] serialize(S state) {
            return json.write(null, state);
        }

        @Override
        public S deserialize(byte[] snapshot) {
            return type.cast(json.read(null, snapshot));
        }

        /** Returns a digest that differs whenever the entity's changes might result in another state. */
        byte[] code(Serializer<?> changes) {
            String names = changes instanceof TypedChanges<?> typed ? new TreeSet<>(typed.names()).toString() : "";
            return CodeIdentity.of(type, names);
        }
    }

    private TypedEntity(String kind, Class<S> stateType, S initial, TypedChanges<C> changes, Home home,
        OptionalInt capacity, Snapshots<S> snapshots) {
        this.kind = kind;
        this.stateType = stateType;
        this.initial = initial;
        this.changes = changes;
        this.home = home;
        this.capacity = capacity;
        this.snapshots = snapshots;
    }

    /**
     * Declares an entity type. Its changes are the type that the state names as {@code C}.
     *
     * @param kind the name of this type in the log
     * @param initial the state without changes
     * @throws IllegalArgumentException if the state can't be copied, or {@link TypedChanges#of} refuses the changes
     */
    @SuppressWarnings("unchecked")
    public static <S extends EntityState<S, C>, C> TypedEntity<S, C> of(String kind, S initial) {
        TypedChanges.requireJackson();
        List<Class<?>> types = TypedJson.typeArguments(initial.getClass(), EntityState.class);
        return new TypedEntity<>(Objects.requireNonNull(kind, "the kind"), (Class<S>) types.get(0),
            StateCopy.of(initial), TypedChanges.of((Class<C>) types.get(1)), Home.KEY,
            OptionalInt.empty(), null);
    }

    /** Returns this type with an upcast. See {@link TypedChanges#upcast(Class, Function)}. */
    public <T> TypedEntity<S, C> upcast(Class<T> old, Function<? super T, ? extends C> function) {
        return withChanges(changes.upcast(old, function));
    }

    /** Returns this type with an upcast. See {@link TypedChanges#upcast(String, Class, Function)}. */
    public <T> TypedEntity<S, C> upcast(String name, Class<T> old, Function<? super T, ? extends C> function) {
        return withChanges(changes.upcast(name, old, function));
    }

    /** Returns this type with an upcast for changes without a known name. See {@link TypedChanges#upcastUntyped}. */
    public <T> TypedEntity<S, C> upcastUntyped(Class<T> old, Function<? super T, ? extends C> function) {
        return withChanges(changes.upcastUntyped(old, function));
    }

    /** Returns this type with another home than the whole key. */
    public TypedEntity<S, C> withHome(Home other) {
        Objects.requireNonNull(other, "the home");
        return new TypedEntity<>(kind, stateType, initial, changes, other, capacity, snapshots);
    }

    /** Returns this type with a function for its home, at the cost that {@link #home(String)} describes. */
    public TypedEntity<S, C> withHome(UnaryOperator<String> function) {
        return withHome(Home.computed(function));
    }

    /** Returns this type with a cache for so many entities. */
    public TypedEntity<S, C> withCapacity(int entities) {
        return new TypedEntity<>(kind, stateType, initial, changes, home, OptionalInt.of(entities), snapshots);
    }

    /**
     * Returns this type with snapshots: a state is appended to the log whenever its history has grown long. A snapshot
     * serves only programs with the same version of Java and the same contents of the class path and the module path.
     * Any other program uses it only if the history has been trimmed.
     */
    public TypedEntity<S, C> withSnapshots() {
        return withSnapshots(0, true);
    }

    /**
     * Returns this type with snapshots that serve every program with this version. The version is a promise: increase
     * it whenever {@code apply} or an upcast changes.
     */
    public TypedEntity<S, C> withSnapshots(int version) {
        return withSnapshots(version, false);
    }

    /** Returns the class or the sealed interface of the states. */
    public Class<S> stateType() {
        return stateType;
    }

    @Override
    public String kind() {
        return kind;
    }

    @Override
    public S initial() {
        return copy(initial);
    }

    @Override
    public S apply(S state, C change) {
        return state.apply(change);
    }

    @Override
    public S copy(S state) {
        return StateCopy.of(state);
    }

    @Override
    public TypedChanges<C> changes() {
        return changes;
    }

    @Override
    public Home home() {
        return home;
    }

    @Override
    public Optional<Snapshots<S>> snapshots() {
        return Optional.ofNullable(snapshots);
    }

    @Override
    public OptionalInt capacity() {
        return capacity;
    }

    private TypedEntity<S, C> withChanges(TypedChanges<C> other) {
        return new TypedEntity<>(kind, stateType, initial, other, home, capacity, snapshots);
    }

    private TypedEntity<S, C> withSnapshots(int version, boolean servesOnlyThisCode) {
        States<S> states = new States<>(stateType, TypedJson.ofStates(stateType), servesOnlyThisCode);
        return new TypedEntity<>(kind, stateType, initial, changes, home, capacity, new Snapshots<>(version, states));
    }
}

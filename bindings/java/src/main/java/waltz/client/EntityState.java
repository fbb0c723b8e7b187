package waltz.client;

/**
 * The state of a {@link TypedEntity}: a record, or a sealed interface of records.
 *
 * @param <S> the state
 * @param <C> the changes, as described by {@link TypedChanges}
 */
public interface EntityState<S extends EntityState<S, C>, C> {
    /**
     * Returns the state after a change, or throws to reject the change. It must be deterministic. It may modify this
     * state's collections, and return this state.
     */
    S apply(C change);
}

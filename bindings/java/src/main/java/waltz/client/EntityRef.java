package waltz.client;

/**
 * Names one entity for {@link WaltzClient#decide}. It is created by {@link Entities#entity}, and has the job and the
 * timeout of that handle. It is immutable, and creating it loads nothing.
 *
 * @param <S> the state
 * @param <C> the changes
 */
public final class EntityRef<S, C> {
    final Entities<S, C> handle;
    private final String key;

    EntityRef(Entities<S, C> handle, String key) {
        this.handle = handle;
        this.key = Request.requireUnicode(key, "the key");
    }

    /** Returns the entity's key. */
    public String key() {
        return key;
    }

    /**
     * References are equal if they have the same key and come from the same call of {@link WaltzClient#entities},
     * whatever their job and timeout.
     */
    @Override
    public boolean equals(Object other) {
        return other instanceof EntityRef<?, ?> ref && handle.calls == ref.handle.calls
            && handle.number == ref.handle.number && key.equals(ref.key);
    }

    @Override
    public int hashCode() {
        return 31 * key.hashCode() + Long.hashCode(handle.number);
    }

    /** Returns {@code kind=key}. */
    @Override
    public String toString() {
        return handle.type.kind() + "=" + key;
    }
}

package waltz.client;

import java.util.List;
import java.util.Objects;
import java.util.UUID;

/**
 * A conflict key within one partition, made of a name and a number or key. A transaction lists the locks that it
 * depends on or changes. Locks are never held: the server only checks them when the transaction is appended.
 */
public class PartitionLocalLock {
    private final String name;
    private final long id;
    private final String key;

    /** Creates the lock {@code name:id}, such as {@code account:7}. */
    public PartitionLocalLock(String name, long id) {
        this(name, id, null);
    }

    /** Creates the lock {@code name=key}, such as {@code user=ada}. */
    public PartitionLocalLock(String name, String key) {
        this(name, 0, Objects.requireNonNull(key, "the key of a lock"));
    }

    /** Creates a lock whose key is the UUID's canonical string, as the clients for other languages do. */
    public PartitionLocalLock(String name, UUID key) {
        this(name, Objects.requireNonNull(key, "the key of a lock").toString());
    }

    private PartitionLocalLock(String name, long id, String key) {
        this.name = Objects.requireNonNull(name, "the name of a lock");
        this.id = id;
        this.key = key;
    }

    public String getName() {
        return name;
    }

    /** Returns the lock's number, or 0 if the lock has a string or UUID key. */
    public long getId() {
        return id;
    }

    /** Returns the 64-bit hash that identifies the lock in the log. It is the same in all languages. */
    public final long hash() {
        return Native.LIBRARY.askNumber("lock", this);
    }

    final List<Object> parts() {
        return List.of(name, key == null ? id : key);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof PartitionLocalLock lock && parts().equals(lock.parts());
    }

    @Override
    public final int hashCode() {
        return parts().hashCode();
    }

    @Override
    public String toString() {
        return key == null ? name + ":" + Long.toUnsignedString(id) : name + "=" + key;
    }
}

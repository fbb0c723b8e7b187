package waltz.client;

import java.util.List;
import java.util.Objects;
import java.util.UUID;

/** A fact that transactions of one partition depend on or change, named by a word and a number or key. */
public class PartitionLocalLock {
    private final String name;
    private final long id;
    private final String key;

    /** The lock {@code name:id}, such as that of account 7. */
    public PartitionLocalLock(String name, long id) {
        this(name, id, null);
    }

    /** The lock {@code name=key}, such as that of the user "ada". */
    public PartitionLocalLock(String name, String key) {
        this(name, 0, Objects.requireNonNull(key, "the key of a lock"));
    }

    /** The lock whose key is the UUID's canonical text. Other languages use the same key. */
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

    /** Its number; 0 where it has a key. */
    public long getId() {
        return id;
    }

    /** The 64 bits by which the log knows it. All languages agree on them. */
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

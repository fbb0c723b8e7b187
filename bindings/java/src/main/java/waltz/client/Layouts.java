package waltz.client;

import java.util.Arrays;
import java.util.List;
import java.util.UUID;

/**
 * Every number of partitions that an application has used, oldest first, so that keys stay in their partitions when the
 * log gets more. A layout is an index into this list. Store {@link #newest} with each new key, and find the key with it
 * from then on. All instances need the same list, which may only grow at its end.
 */
public final class Layouts {
    private final List<Integer> partitions;
    private final int newest;

    /**
     * Creates the layouts from numbers of partitions, such as 4 and 16.
     *
     * @throws IllegalArgumentException if there is no number, or the numbers do not increase
     */
    public Layouts(int... numPartitions) {
        partitions = Arrays.stream(numPartitions).boxed().toList();
        newest = (int) Native.LIBRARY.askNumber("newest_layout", partitions);
    }

    /** Returns the layout that new keys are created under. */
    public int newest() {
        return newest;
    }

    /**
     * Returns the partition of a key that was created under a layout.
     *
     * @throws IllegalArgumentException if the layout is unknown, because a newer program has created the key
     */
    public int partition(int layout, byte[] key) {
        return (int) Native.LIBRARY.askNumber("layout_partition", partitions, layout, key);
    }

    /** Like {@link #partition(int, byte[])}, for a string's UTF-8 encoding. */
    public int partition(int layout, String key) {
        return partition(layout, Serializer.UTF_8.serialize(key));
    }

    /** Like {@link #partition(int, byte[])}, for a UUID's canonical string. */
    public int partition(int layout, UUID key) {
        return partition(layout, key.toString());
    }

    /** Returns every partition that a key may be in if its layout is unknown, that of the newest layout first. */
    public List<Integer> candidates(byte[] key) {
        List<?> found = (List<?>) Native.LIBRARY.ask("layout_candidates", partitions, key);
        return found.stream().map(partition -> ((Long) partition).intValue()).toList();
    }

    /** Like {@link #candidates(byte[])}, for a string's UTF-8 encoding. */
    public List<Integer> candidates(String key) {
        return candidates(Serializer.UTF_8.serialize(key));
    }
}

package waltz.client;

import java.util.List;

/**
 * An alternative of a query. A transaction matches if it has any of the events, and changes all of the locks.
 *
 * @param events none stands for all
 * @param locks those that it has to change
 */
public record Match(List<String> events, List<PartitionLocalLock> locks) {
    /** Copies the lists. */
    public Match {
        events = List.copyOf(events);
        locks = List.copyOf(locks);
    }

    /** Transactions that change a lock, and have one of these events if any is named. */
    public static Match of(PartitionLocalLock lock, String... events) {
        return new Match(List.of(events), List.of(lock));
    }
}

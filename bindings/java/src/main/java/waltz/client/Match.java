package waltz.client;

import java.util.List;

/**
 * One alternative of a query. A transaction matches if it has any of the event names and changes all of the locks.
 *
 * @param events the event names; an empty list matches any event
 * @param locks the locks that the transaction must change
 */
public record Match(List<String> events, List<PartitionLocalLock> locks) {
    /** Copies the lists. */
    public Match {
        events = List.copyOf(events);
        locks = List.copyOf(locks);
    }

    /** Matches transactions that change the lock and, if event names are given, have one of them. */
    public static Match of(PartitionLocalLock lock, String... events) {
        return new Match(List.of(events), List.of(lock));
    }
}

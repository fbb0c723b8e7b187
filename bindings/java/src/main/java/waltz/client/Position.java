package waltz.client;

import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * A mark together with the id of its log. Storing both lets the client refuse to resume on a different log.
 *
 * @param mark the id of the last transaction, or -1
 * @param log the id of the log, or null if it is unknown
 */
public record Position(long mark, String log) {
    /** The position before the first transaction of any log. */
    public static final Position NOTHING = new Position(-1, null);

    /** Reads lists of a partition, a mark and a log. */
    static Map<Integer, Position> byPartition(Object told) {
        Map<Integer, Position> positions = new TreeMap<>();
        for (Object one : (List<?>) told) {
            List<?> parts = (List<?>) one;
            positions.put(((Long) parts.get(0)).intValue(), new Position((Long) parts.get(1), (String) parts.get(2)));
        }
        return positions;
    }
}

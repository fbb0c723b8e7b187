package waltz.client;

import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.OptionalLong;
import java.util.TreeMap;

/**
 * A snapshot of the state of a client's connections and partitions. See {@link WaltzClient#getHealth}.
 *
 * @param healthy whether the client is connected, every mounted partition is {@link State#READY}, and no worker has a
 *     {@linkplain WaltzClient#getWorkerProblems problem}
 * @param connected whether some node answers
 * @param problem why the client is unhealthy; null if it is healthy
 * @param partitions the mounted partitions, in ascending order
 */
public record ClientHealth(boolean healthy, boolean connected, String problem, List<Partition> partitions) {
    /** Copies the list. */
    public ClientHealth {
        partitions = List.copyOf(partitions);
    }

    static ClientHealth parse(Object reply) {
        List<?> fields = (List<?>) reply;
        return new ClientHealth((Long) fields.get(0) != 0, (Long) fields.get(1) != 0, (String) fields.get(2),
            ((List<?>) fields.get(3)).stream().map(Partition::parse).toList());
    }

    /** The problems of workers are no component of this record, because another one would break record patterns. */
    static Map<String, String> parseWorkers(Object reply) {
        Map<String, String> problems = new TreeMap<>();
        for (Object worker : (List<?>) ((List<?>) reply).get(4)) {
            problems.put((String) ((List<?>) worker).get(0), (String) ((List<?>) worker).get(1));
        }
        return problems;
    }

    /** The state of a mounted partition. */
    public enum State {
        /** The client is looking for the partition's server, or is still catching up. */
        MOUNTING,
        /** The client appends and applies transactions. */
        READY,
        /** The next transaction fails to apply, is left to a newer instance, or takes too long. */
        STALLED,
        /** The feed has stopped permanently, for example because unapplied transactions were trimmed. */
        ENDED
    }

    /**
     * The health of one mounted partition. The numbers are empty while the client does not know them.
     *
     * @param id the partition
     * @param state its state
     * @param applied the id of the last transaction that was applied, or -1
     * @param end the id of the newest transaction that the client knows of, or -1
     * @param lag how many of the known transactions are not applied yet
     * @param problem why the partition is not ready; null if it is ready
     */
    public record Partition(
        int id, State state, OptionalLong applied, OptionalLong end, OptionalLong lag, String problem) {

        private static Partition parse(Object reply) {
            List<?> fields = (List<?>) reply;
            State state = State.valueOf(((String) fields.get(1)).toUpperCase(Locale.ROOT));
            return new Partition(((Long) fields.get(0)).intValue(), state, Reply.optional(fields.get(2)),
                Reply.optional(fields.get(3)), Reply.optional(fields.get(4)), (String) fields.get(5));
        }
    }
}

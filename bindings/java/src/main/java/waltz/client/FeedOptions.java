package waltz.client;

import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;

/**
 * Selects what a {@link Feed} reads. By default a feed delivers every transaction from the start of the log, and then
 * waits for new ones. The methods modify this object and return it for chaining.
 */
public final class FeedOptions {
    private final Integer partition;
    /** A list of positions, microseconds since 1970, or null for the end. */
    private Object beginning = List.of();
    private boolean untilNow;
    private boolean lazy;
    private List<Match> query;

    private FeedOptions(Integer partition) {
        this.partition = partition;
    }

    /** Reads one partition. */
    public static FeedOptions partition(int partitionId) {
        return new FeedOptions(partitionId);
    }

    /** Reads all partitions, including those that are added later. */
    public static FeedOptions allPartitions() {
        return new FeedOptions(null);
    }

    /** Starts after a mark. Only valid for a feed of one partition. */
    public FeedOptions after(long mark) {
        if (partition == null) {
            throw new IllegalStateException("a feed of all partitions needs a map of positions, not a single mark");
        }
        return after(Map.of(partition, new Position(mark, null)));
    }

    /** Resumes after the positions of a feed or consumer. Omitted partitions are read from their start. */
    public FeedOptions after(Map<Integer, Position> positions) {
        List<List<?>> told = new ArrayList<>();
        positions.forEach((one, position) -> told.add(Arrays.asList(one, position.mark(), position.log())));
        beginning = told;
        return this;
    }

    /** Starts with the first transaction that was committed at or after the given time. */
    public FeedOptions since(Instant time) {
        beginning = ChronoUnit.MICROS.between(Instant.EPOCH, time);
        return this;
    }

    /** Skips all transactions that are already committed when the feed is opened. */
    public FeedOptions fromEnd() {
        beginning = null;
        return this;
    }

    /** Stops at the current end of the log, instead of waiting for new transactions. */
    public FeedOptions untilNow() {
        untilNow = true;
        return this;
    }

    /** Loads a transaction's data only when the application accesses it. */
    public FeedOptions lazy() {
        lazy = true;
        return this;
    }

    /** Delivers only the transactions that match at least one of the alternatives. */
    public FeedOptions matching(Match... alternatives) {
        query = List.of(alternatives);
        return this;
    }

    Request toRequest() {
        return Request.of("feed", partition, beginning, untilNow, lazy, query);
    }
}

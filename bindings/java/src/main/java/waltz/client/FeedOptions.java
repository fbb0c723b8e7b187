package waltz.client;

import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;

/** What a {@link Feed} reads. By default all, from the beginning and for ever. Its methods change and return it. */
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

    /** Reads all partitions, also those that are added later. */
    public static FeedOptions allPartitions() {
        return new FeedOptions(null);
    }

    /** Begins after a mark of its one partition. */
    public FeedOptions after(long mark) {
        if (partition == null) {
            throw new IllegalStateException("a feed of all partitions begins after a position for each of them");
        }
        return after(Map.of(partition, new Position(mark, null)));
    }

    /** Goes on where a feed or consumer was. Partitions that are left out are read from their beginning. */
    public FeedOptions after(Map<Integer, Position> positions) {
        List<List<?>> told = new ArrayList<>();
        positions.forEach((one, position) -> told.add(Arrays.asList(one, position.mark(), position.log())));
        beginning = told;
        return this;
    }

    /** Begins with the first transaction from a time on. */
    public FeedOptions since(Instant time) {
        beginning = ChronoUnit.MICROS.between(Instant.EPOCH, time);
        return this;
    }

    /** Begins after what is committed when the feed is opened. */
    public FeedOptions fromEnd() {
        beginning = null;
        return this;
    }

    /** Ends with what is committed now. */
    public FeedOptions untilNow() {
        untilNow = true;
        return this;
    }

    /** Loads the data of a transaction when it is asked for. */
    public FeedOptions lazy() {
        lazy = true;
        return this;
    }

    /** Gives only what matches one of these. */
    public FeedOptions matching(Match... alternatives) {
        query = List.of(alternatives);
        return this;
    }

    Request toRequest() {
        return Request.of("feed", partition, beginning, untilNow, lazy, query);
    }
}

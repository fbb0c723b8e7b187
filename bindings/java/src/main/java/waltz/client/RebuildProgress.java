package waltz.client;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;

/** How far a {@link Rebuild} has come, summed over its partitions. {@link #toString} gives one line. */
public final class RebuildProgress {
    private final List<?> fields;

    RebuildProgress(Object reply) {
        fields = (List<?>) reply;
    }

    /** How many transactions the copy has, including those of earlier runs. */
    public long applied() {
        return (Long) fields.get(0);
    }

    /** How many transactions the log had when it was last asked, including trimmed ones. */
    public long total() {
        return (Long) fields.get(1);
    }

    /** Transactions applied per second, over about 30 s. Empty until there are two measurements. */
    public OptionalLong perSecond() {
        return Reply.optional(fields.get(2));
    }

    /** The estimated time until the copy has caught up. Empty while the lag does not shrink, or with a problem. */
    public Optional<Duration> timeLeft() {
        return Optional.ofNullable((Long) fields.get(3)).map(micros -> Duration.of(micros, ChronoUnit.MICROS));
    }

    /** Whether the copy has applied, within a second, everything that was committed when this report began. */
    public boolean isCaughtUp() {
        return (Long) fields.get(4) != 0;
    }

    /** Why a partition makes no progress, such as an outage or an error of the callbacks. The client keeps trying. */
    public Optional<String> problem() {
        return Optional.ofNullable((String) fields.get(5));
    }

    @Override
    public String toString() {
        return (String) fields.get(6);
    }
}

package waltz.client;

import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/**
 * A snapshot of one of a client's metrics, in the data model of Prometheus. See {@link WaltzClient#getMetrics}.
 *
 * @param name its name, such as {@code waltz_client_commits_total}
 * @param kind its type
 * @param description its help text
 * @param samples one for each combination of labels; a partition has a sample once it has been mounted
 */
public record Metric(String name, Kind kind, String description, List<Sample> samples) {
    private static final double MICROS_PER_SECOND = 1e6;

    /** Copies the list. */
    public Metric {
        samples = List.copyOf(samples);
    }

    static List<Metric> parseAll(Object reply) {
        return ((List<?>) reply).stream().map(Metric::parse).toList();
    }

    private static Metric parse(Object reply) {
        List<?> fields = (List<?>) reply;
        return new Metric((String) fields.get(0), Kind.valueOf(((String) fields.get(1)).toUpperCase(Locale.ROOT)),
            (String) fields.get(2), ((List<?>) fields.get(3)).stream().map(Sample::parse).toList());
    }

    /** The type of a metric. */
    public enum Kind {
        /** A number that only grows. */
        COUNTER,
        /** A number that goes up and down. */
        GAUGE,
        /** A distribution of durations. */
        HISTOGRAM
    }

    /**
     * The value of a metric for one combination of labels.
     *
     * @param labels empty, or the {@code partition}
     * @param value the value of a counter or gauge, or the number of durations in a histogram
     * @param sumSeconds the sum of a histogram's durations; otherwise 0
     * @param buckets a histogram's buckets in ascending order, without the unbounded one; otherwise empty
     */
    public record Sample(Map<String, String> labels, long value, double sumSeconds, List<Bucket> buckets) {
        /** Copies the map and the list. */
        public Sample {
            labels = Map.copyOf(labels);
            buckets = List.copyOf(buckets);
        }

        private static Sample parse(Object reply) {
            List<?> fields = (List<?>) reply;
            Map<String, String> labels = new HashMap<>();
            for (Object label : (List<?>) fields.get(0)) {
                labels.put((String) ((List<?>) label).get(0), (String) ((List<?>) label).get(1));
            }
            if (fields.get(1) instanceof List<?> histogram) {
                return new Sample(labels, (Long) histogram.get(0), (Long) histogram.get(1) / MICROS_PER_SECOND,
                    ((List<?>) histogram.get(2)).stream().map(Bucket::parse).toList());
            }
            return new Sample(labels, (Long) fields.get(1), 0, List.of());
        }
    }

    /**
     * A bucket of a histogram.
     *
     * @param upperBoundSeconds its inclusive upper bound
     * @param cumulativeCount how many durations were at most that long
     */
    public record Bucket(double upperBoundSeconds, long cumulativeCount) {
        private static Bucket parse(Object reply) {
            List<?> fields = (List<?>) reply;
            return new Bucket((Long) fields.get(0) / MICROS_PER_SECOND, (Long) fields.get(1));
        }
    }
}

package waltz.client;

import java.time.Duration;
import java.util.List;
import java.util.Objects;

/** The settings of {@link Rebuild#compare}. The methods change this object and return it. */
public final class CompareOptions {
    List<String> tables = List.of();
    List<String> ignored = List.of();
    Duration timeout = Duration.ofMinutes(1);

    /** Compares all tables of the current schema, except those of Waltz and of migration tools. */
    public CompareOptions() {
    }

    /** Compares only these tables. {@code orders=orders_v2} names a serving table and its counterpart in the copy. */
    public CompareOptions tables(String... names) {
        tables = List.of(names);
        return this;
    }

    /** Leaves out tables, such as {@code audit}, and columns, such as {@code orders.seen_at}. */
    public CompareOptions ignore(String... names) {
        ignored = List.of(names);
        return this;
    }

    /** Limits the wait for equal marks, during which the copy is held back. The default is a minute. */
    public CompareOptions timeout(Duration limit) {
        timeout = Objects.requireNonNull(limit, "the timeout");
        return this;
    }
}

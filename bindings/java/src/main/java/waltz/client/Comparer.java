package waltz.client;

import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** Performs the steps of a comparison, which {@code bindings/bridge/src/marks/rows.rs} describes. */
final class Comparer {
    private Comparer() {
    }

    /** {@code rehearsal} is "before" or "after" for a rehearsal's checks, or null to compare at equal marks. */
    static Comparison compare(MarksTable original, MarksTable copy, CompareOptions options, String rehearsal)
        throws SQLException {
        try (MarksOperation first = new MarksOperation(original, "snapshot");
            MarksOperation second = new MarksOperation(copy, "snapshot")) {
            List<MarksOperation> snapshots = List.of(first, second);
            // A marks table learns its dialect from its first connection.
            for (MarksOperation snapshot : snapshots) {
                snapshot.run();
                snapshot.close();
            }
            Handle comparison = (Handle) copy.machine().ask("compare", original.machine(), options.tables,
                options.ignored, rehearsal == null ? options.timeout : null, rehearsal);
            try {
                return performSteps(comparison, snapshots);
            } finally {
                comparison.release();
            }
        }
    }

    private static Comparison performSteps(Handle comparison, List<MarksOperation> snapshots) throws SQLException {
        List<?> step = (List<?>) comparison.ask("next");
        while (!step.get(0).equals("done")) {
            int argument = ((Long) step.get(1)).intValue();
            List<Object> row = List.of();
            switch ((String) step.get(0)) {
                case "open" -> snapshots.get(argument).run();
                case "query" -> row = snapshots.get(argument).firstRowOf((String) step.get(2));
                case "close" -> snapshots.get(argument).close();
                case "sleep" -> Watchdog.sleep(TimeUnit.MICROSECONDS.toNanos(argument), Threads.currentCancellation());
                default -> throw new IllegalStateException("the native library asks for the unknown step " + step);
            }
            step = (List<?>) comparison.ask("next", row);
        }
        return new Comparison(step.get(1));
    }
}

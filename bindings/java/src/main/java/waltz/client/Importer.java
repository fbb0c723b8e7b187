package waltz.client;

import java.time.Instant;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** Passes the rows of an import to the native library, in batches. The library has all the rules. */
final class Importer {
    private static final int BATCH_ROWS = 2048;
    private static final int BATCH_BYTES = 4 << 20;

    private Importer() {
    }

    /** Runs the check while it waits, as {@link Handle#askChecking} does. */
    static ImportProgress run(Handle client, String call, ImportOptions options, Iterator<ImportRow> rows,
        Runnable check) {
        Handle run = (Handle) client.ask(call, options.id, options.jobs, options.since, options.strict);
        try {
            while (rows.hasNext()) {
                report(run.askChecking(nextBatch(rows), check), options);
            }
            return report(run.askChecking(Request.of("finish"), check), options);
        } finally {
            run.release();
        }
    }

    /** Encodes each row at once, because the source may reuse its draft for the next one. */
    private static Request nextBatch(Iterator<ImportRow> rows) {
        Request batch = Request.of("add");
        for (int count = 0; count < BATCH_ROWS && batch.size() < BATCH_BYTES && rows.hasNext(); count++) {
            ImportRow row = rows.next();
            List<Object> fields = new ArrayList<>(List.of(row.key(), row.partitionId()));
            fields.add(row.time() == null ? null : microsSince1970(row.time()));
            // No field of a row depends on this machine.
            fields.add(null);
            row.draft().addFieldsTo(fields);
            batch.put(fields);
        }
        return batch;
    }

    /** {@code ChronoUnit.MICROS.between} overflows beyond 292 years. */
    private static long microsSince1970(Instant time) {
        return Math.addExact(TimeUnit.SECONDS.toMicros(time.getEpochSecond()), time.getNano() / 1000);
    }

    private static ImportProgress report(Object reply, ImportOptions options) {
        List<?> counts = (List<?>) reply;
        ImportProgress progress = new ImportProgress((Long) counts.get(0), (Long) counts.get(1), (Long) counts.get(2));
        options.progress.accept(progress);
        return progress;
    }
}

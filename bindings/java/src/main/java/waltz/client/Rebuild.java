package waltz.client;

import java.sql.SQLException;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;

/**
 * Applies the log to a second copy of a read model while the first one serves, and keeps it current until it is closed.
 * The callbacks must have their own tables and their own marks.
 *
 * <p>A rebuild has a client of its own, which only applies. Before it reads anything, the consumer
 * {@code rebuild.NAME} holds back retention. That consumer stays until you remove it, so a rebuild can be killed and
 * started again. Use the same name in each run for one copy, and for no other copy.
 */
public final class Rebuild implements AutoCloseable {
    private final WaltzClient client;
    private final WaltzClientCallbacks copy;
    private final Handle reports;
    private final String consumer;

    private Rebuild(String name, boolean adopts, WaltzClientCallbacks callbacks, WaltzClientConfig config) {
        AtomicReference<List<?>> reply = new AtomicReference<>();
        client = new WaltzClient(Objects.requireNonNull(callbacks, "the callbacks"), config,
            connection -> reply.set((List<?>) connection.ask("rebuild", name, adopts, marksOf(callbacks))));
        copy = callbacks;
        reports = (Handle) reply.get().get(0);
        consumer = (String) reply.get().get(1);
    }

    /**
     * Begins a copy, or continues the one that an earlier run of this name has begun.
     *
     * @throws RefusedException if the marks belong to another copy, such as the serving one
     */
    public static Rebuild start(String name, WaltzClientCallbacks callbacks, WaltzClientConfig config) {
        return new Rebuild(name, false, callbacks, config);
    }

    /**
     * Like {@link #start}, but accepts a copy that this rebuild did not begin, such as a restored backup, or the old
     * copy after a switch. Every other process that applies to that copy must do so in the same way.
     */
    public static Rebuild adopt(String name, WaltzClientCallbacks callbacks, WaltzClientConfig config) {
        return new Rebuild(name, true, callbacks, config);
    }

    /**
     * Applies all that the log has now to a new database, and returns the last report. Use it to test new code against
     * a real log, or to replace a lost database. It changes nothing in the cluster, and needs only the role
     * {@code reader}.
     *
     * @param adopts whether to accept a used database, such as a restored backup or that of an interrupted replay
     * @param progress gets a report about once a second
     * @throws RefusedException if the callbacks keep failing, the log is empty, or the database is used
     * @throws TrimmedException if transactions that the database needs are trimmed and not archived
     */
    public static RebuildProgress replay(WaltzClientCallbacks callbacks, WaltzClientConfig config, boolean adopts,
        Consumer<RebuildProgress> progress) {
        AtomicReference<Handle> reports = new AtomicReference<>();
        WaltzClient client = new WaltzClient(Objects.requireNonNull(callbacks, "the callbacks"), config,
            connection -> reports.set((Handle) connection.ask("replay", adopts, marksOf(callbacks))));
        try (client) {
            RebuildProgress report;
            do {
                report = new RebuildProgress(reports.get().ask("next"));
                progress.accept(report);
            } while (!report.isCaughtUp());
            return report;
        } finally {
            reports.get().release();
        }
    }

    /**
     * Waits for the next report, which comes about once a second. Call this in a loop: it also moves the hold up to
     * what the copy has applied.
     *
     * @throws TrimmedException if transactions that the copy needs are trimmed and not archived
     * @throws OtherLogException if the copy's marks belong to another log
     * @throws ClientClosedException if the rebuild is closed, also by another thread during the wait
     */
    public RebuildProgress progress() {
        return new RebuildProgress(reports.ask("next"));
    }

    /**
     * Compares the copy with the serving database at equal marks, in bounded memory. Let the copy catch up first. It is
     * held back until the marks are equal. The serving database is only read, in one snapshot, and needs no client.
     *
     * @throws SQLException if one of the databases fails
     * @throws ClientTimeoutException if the marks don't become equal in time
     * @throws IllegalArgumentException if a named table is missing, or there are no tables to compare
     */
    public Comparison compare(AbstractClientCallbacksForJDBC serving, CompareOptions options) throws SQLException {
        if (!(copy instanceof AbstractClientCallbacksForJDBC database)) {
            throw new IllegalStateException("only a rebuild with AbstractClientCallbacksForJDBC has tables to compare");
        }
        return Comparer.compare(serving.marksTable(), database.marksTable(), options, null);
    }

    /** The consumer that holds back retention. Pass it to {@link WaltzClient#removeConsumer} after the last run. */
    public String consumer() {
        return consumer;
    }

    /** Stops applying. The hold stays, so that a later run can continue. */
    @Override
    public void close() {
        client.close();
        reports.release();
    }

    /** Through the marks table, a comparison holds the copy back, and a stall gets its remedy. */
    private static Handle marksOf(WaltzClientCallbacks callbacks) {
        return callbacks instanceof AbstractClientCallbacksForJDBC database ? database.marksTable().machine() : null;
    }
}

package waltz.client;

import java.sql.SQLException;
import java.util.Iterator;
import java.util.concurrent.atomic.AtomicReference;

/** Tries an import in an empty database, without appending anything. */
public final class Rehearsal {
    private Rehearsal() {
    }

    /**
     * Applies the log and then the rows to {@code copy}, and compares its tables with the {@code original}. Empty or
     * drop the copy afterwards.
     *
     * @throws IllegalArgumentException for a row at which a rebuild would fail, which the message names
     * @throws RefusedException if the tables differ, or the copy was not empty
     * @throws SQLException if one of the databases can't be read
     */
    public static Comparison run(ImportOptions options, Iterator<ImportRow> rows,
        AbstractClientCallbacksForJDBC original, AbstractClientCallbacksForJDBC copy, CompareOptions tables,
        WaltzClientConfig config) throws SQLException {
        Comparer.compare(original.marksTable(), copy.marksTable(), tables, "before");
        AtomicReference<Handle> connection = new AtomicReference<>();
        try (WaltzClient client = new WaltzClient(copy, config.withoutPartitions(), opened -> {
            opened.ask("connect");
            connection.set(opened);
        })) {
            Importer.run(connection.get(), "rehearse_import", options, rows, client::checkWaitForAllPartitions);
        }
        return Comparer.compare(original.marksTable(), copy.marksTable(), tables, "after");
    }
}

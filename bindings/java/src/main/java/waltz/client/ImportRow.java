package waltz.client;

import java.time.Instant;
import java.util.Objects;

/**
 * A row for {@link WaltzClient#importRows}, which becomes one transaction.
 *
 * @param key identifies the row within the import, as a primary key does; the log stores only hashes of it
 * @param partitionId the row's partition, which every run must choose in the same way
 * @param draft the data, with any header, event, labels, append locks and tags
 * @param time when the event originally happened, or null
 */
public record ImportRow(String key, int partitionId, Draft draft, Instant time) {
    /** Checks that the row has a key and a draft. */
    public ImportRow {
        Objects.requireNonNull(key, "the key of a row");
        Objects.requireNonNull(draft, () -> "the draft of the row with the key " + key);
    }

    /** Creates a row without an original time. */
    public ImportRow(String key, int partitionId, Draft draft) {
        this(key, partitionId, draft, null);
    }
}

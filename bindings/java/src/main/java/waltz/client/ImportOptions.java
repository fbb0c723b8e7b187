package waltz.client;

import java.util.Map;
import java.util.Objects;
import java.util.function.Consumer;

/** The settings of {@link WaltzClient#importRows}. The methods change this object and return it. */
public final class ImportOptions {
    final String id;
    boolean jobs;
    boolean strict = true;
    Map<Integer, Long> since = Map.of();
    Consumer<ImportProgress> progress = ignored -> { };

    /**
     * Names the import, with 1 to 48 letters, digits, {@code -}, {@code _} and {@code .}. Runs with the same id are one
     * import. Under another id, the same rows would be appended again.
     */
    public ImportOptions(String id) {
        this.id = Objects.requireNonNull(id, "the id of an import");
    }

    /** Lets workers treat the imported events as jobs. By default they don't. All runs must make the same choice. */
    public ImportOptions jobs(boolean makesJobs) {
        jobs = makesJobs;
        return this;
    }

    /**
     * Declares that the import has no rows up to these marks, by partition, so that the log may be trimmed up to there.
     * The marks must have been read before the <b>first</b> run.
     */
    public ImportOptions since(Map<Integer, Long> marks) {
        since = Map.copyOf(marks);
        return this;
    }

    /**
     * Sets whether mistakes are refused, as they are by default: a key that is repeated with other data, an entity's
     * event that the entity would never read, or an id that seems to be a misspelling of an import that the client's
     * database skips.
     */
    public ImportOptions strict(boolean isStrict) {
        strict = isStrict;
        return this;
    }

    /** Sets a listener, which the importing thread calls after each batch of rows. */
    public ImportOptions progress(Consumer<ImportProgress> listener) {
        progress = Objects.requireNonNull(listener, "the listener");
        return this;
    }
}

package waltz.spring;

import java.util.stream.Stream;
import javax.sql.DataSource;
import waltz.client.ImportOptions;
import waltz.client.ImportRow;

/** A bean that describes an import, so that {@code waltz.rebuild.rehearse} can name it. */
public interface ImportSource {
    /** The import's id and settings. */
    ImportOptions options();

    /** Reads the rows from {@code original}, because in a rehearsal the application's own database is the copy. */
    Stream<ImportRow> rows(DataSource original);
}

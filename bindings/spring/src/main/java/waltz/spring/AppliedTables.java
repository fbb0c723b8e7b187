package waltz.spring;

import java.sql.SQLException;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** The tables that this process has seen {@code apply} write to. Only the log may change them. */
final class AppliedTables {
    /** The SQLSTATE of a write in a read-only transaction. */
    static final String READ_ONLY = "25006";

    /** Bounds the memory if the application generates names. */
    private static final int MAX_TABLES = 10_000;

    private final Set<String> names = ConcurrentHashMap.newKeySet();

    void learnFrom(String sql) {
        String table = SqlText.writtenTable(sql);
        if (table != null && names.size() < MAX_TABLES) {
            names.add(table);
        }
    }

    void refuseWrite(String sql) throws SQLException {
        String table = SqlText.writtenTable(sql);
        if (table != null && names.contains(table)) {
            throw new SQLException("the table " + table + " is read-only for a job's handler: apply maintains it, so a "
                + "rebuild would lose the change. Append a result instead", READ_ONLY);
        }
    }
}

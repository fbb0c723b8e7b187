package waltz.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.logging.LogFactory;
import waltz.client.WriteGuard;

/**
 * The tables that this process has seen {@code apply} write to. Only the log may change them, so handlers can't even
 * without a declaration, and a declaration that lacks one of them gets a warning.
 */
final class AppliedTables {
    /** The SQLSTATE of a write in a read-only transaction. */
    static final String READ_ONLY = "25006";

    /** Bounds the memory if the application generates names. */
    private static final int MAX_TABLES = 10_000;

    private final Set<String> names = ConcurrentHashMap.newKeySet();
    private final WriteGuard guard;

    AppliedTables(List<String> ownedTables) {
        guard = new WriteGuard(ownedTables, List.of());
    }

    /** Has to precede {@link #learnFrom}. */
    void learnDialect(Connection connection) throws SQLException {
        guard.learnDialect(connection);
    }

    void learnFrom(String sql) {
        for (String table : guard.writtenTables(sql)) {
            if (names.size() < MAX_TABLES && names.add(table) && guard.isUndeclared(table)) {
                LogFactory.getLog("waltz").warn("apply writes the table " + table + ", which is missing from "
                    + "waltz.database.owned-tables. Add it, so that other writes are refused and rebuilds compare it");
            }
        }
    }

    void refuseWrite(String sql) throws SQLException {
        for (String table : guard.writtenTables(sql)) {
            if (names.contains(table)) {
                throw new SQLException("the table " + table + " is read-only for a job's handler: apply maintains it, "
                    + "so a rebuild would lose the change. Append a result instead", READ_ONLY);
            }
        }
    }
}

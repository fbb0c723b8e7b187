package waltz.client;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLRecoverableException;
import java.sql.SQLTransientException;
import java.util.Set;
import java.util.regex.Pattern;

/** The differences between databases that JDBC does not hide. */
enum Dialect {
    POSTGRESQL(""),
    /** It commits before these statements. */
    MYSQL("|create|alter|drop|rename|truncate|lock|unlock|grant|revoke|call|set\\s+autocommit"),
    SQLITE(""),
    OTHER("");

    /** Lost connections, conflicts between transactions, a lack of resources, and operators. */
    private static final Set<String> PASSING_CLASSES = Set.of("08", "40", "53", "57", "58");
    /** Changed meanwhile, too many connections, shutting down, a lock's time-out, read-only, killed. */
    private static final Set<Integer> PASSING_IN_MYSQL = Set.of(1020, 1040, 1053, 1205, 1290, 1317, 1927);

    private final Pattern refused;

    Dialect(String more) {
        String words = "commit|rollback(?!\\s+to\\b)|end|abort|start|(?:prepare|set)\\s+transaction" + more;
        refused = Pattern.compile("(?is)(?:\\s|--[^\\n]*+\\n|/\\*.*?\\*/)*+(" + words + ")\\b");
    }

    static Dialect of(Connection connection) throws SQLException {
        return switch (connection.getMetaData().getDatabaseProductName()) {
            case "PostgreSQL" -> POSTGRESQL;
            case "MySQL", "MariaDB" -> MYSQL;
            case "SQLite" -> SQLITE;
            default -> OTHER;
        };
    }

    /** Matches the beginning of statements that would end a transaction. */
    Pattern refused() {
        return refused;
    }

    /** Whether the same transaction may succeed when it is tried again. */
    boolean isTransient(SQLException error) {
        String state = error.getSQLState() == null ? "" : error.getSQLState();
        return error instanceof SQLRecoverableException
            || (error instanceof SQLTransientException && this != MYSQL)
            || (state.length() > 2 && PASSING_CLASSES.contains(state.substring(0, 2)))
            || (this == POSTGRESQL && Set.of("55P03", "25006", "26000").contains(state))
            || (this == MYSQL && PASSING_IN_MYSQL.contains(error.getErrorCode()))
            || (this == SQLITE && String.valueOf(error.getMessage()).matches("(?s)\\[SQLITE_(BUSY|LOCKED).*"));
    }
}

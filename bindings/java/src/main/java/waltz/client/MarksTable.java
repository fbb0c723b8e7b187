package waltz.client;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.ResultSetMetaData;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.Locale;
import java.util.Set;
import java.util.regex.Pattern;

/**
 * The table of marks, as the other languages have it: for each partition the first id that is not applied, and the
 * log that this id is of. A table with the column {@code HIGH_WATER_MARK}, as WePay's Waltz had, is used as it is.
 * That has the last id that is applied, and no log.
 */
final class MarksTable {
    private static final Pattern NAME = Pattern.compile("([A-Za-z_]\\w{0,62}\\.)?[A-Za-z_]\\w{0,62}");

    private final String name;
    /** Null until the table was looked at. */
    private volatile Boolean keepsLogs;

    MarksTable(String name) {
        if (!NAME.matcher(name).matches()) {
            throw new IllegalArgumentException(name + " can't be the name of a table: use letters, digits and _");
        }
        this.name = name;
    }

    boolean isReady() {
        return keepsLogs != null;
    }

    /** Makes the table, unless it is there. Each statement is a transaction of its own. */
    void migrate(Connection connection) throws SQLException {
        Set<String> columns;
        try {
            columns = columns(connection);
        } catch (SQLException missing) {
            columns = change(connection, "CREATE TABLE " + name
                + " (partition_id BIGINT NOT NULL PRIMARY KEY, next_id BIGINT NOT NULL, log_id VARCHAR(16))");
        }
        boolean isWePays = columns.contains("high_water_mark");
        // The first release kept no log.
        if (!isWePays && !columns.contains("log_id")) {
            change(connection, "ALTER TABLE " + name + " ADD COLUMN log_id VARCHAR(16)");
        }
        keepsLogs = !isWePays;
    }

    /** Null if the partition has no row. */
    Position read(Connection connection, int partition) throws SQLException {
        String columns = keepsLogs ? "next_id - 1, log_id" : "HIGH_WATER_MARK";
        try (Statement statement = connection.createStatement();
            ResultSet row = statement.executeQuery("SELECT " + columns + " FROM " + name + where(partition))) {
            return row.next() ? new Position(row.getLong(1), keepsLogs ? row.getString(2) : null) : null;
        }
    }

    /** Makes the partition's row, if no instance has. */
    Position readOrInsert(Connection connection, int partition) throws SQLException {
        Position position = read(connection, partition);
        if (position != null) {
            return position;
        }
        try {
            String values = " (partition_id, " + column() + ") VALUES (" + partition + ", " + stored(-1) + ")";
            update(connection, "INSERT INTO " + name + values);
            return Position.NOTHING;
        } catch (SQLException error) {
            position = read(connection, partition);
            if (position == null) {
                throw error;
            }
            return position;
        }
    }

    /** Stores the log where none is stored, or in the place of the one that it was recovered from. */
    void follow(Connection connection, int partition, String log, Position former) throws SQLException {
        if (keepsLogs) {
            String was = former == null ? "log_id IS NULL"
                : "log_id = " + literal(former.log()) + " AND next_id <= " + stored(former.mark());
            update(connection, "UPDATE " + name + " SET log_id = " + literal(log) + where(partition) + " AND " + was);
        }
    }

    /**
     * Moves the mark from one to another, if that is where it is. This alone decides who applies: it locks the row,
     * and of two who try only one finds it.
     */
    boolean advance(Connection connection, int partition, Position from, long to) throws SQLException {
        String sql = "UPDATE " + name + " SET " + column() + " = " + stored(to) + where(partition)
            + " AND " + column() + " = " + stored(from.mark());
        String ofLog = from.log() == null ? "" : " AND (log_id IS NULL OR log_id = " + literal(from.log()) + ")";
        return update(connection, sql + ofLog) == 1;
    }

    static int update(Connection connection, String sql) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            statement.execute(sql);
            return statement.getUpdateCount();
        }
    }

    /** Returns the columns afterwards. Another instance may have made the same change first. */
    private Set<String> change(Connection connection, String sql) throws SQLException {
        try {
            update(connection, sql);
        } catch (SQLException error) {
            try {
                update(connection, "SELECT log_id FROM " + name + " WHERE 1 = 0");
            } catch (SQLException missing) {
                throw error;
            }
        }
        return columns(connection);
    }

    private Set<String> columns(Connection connection) throws SQLException {
        try (Statement statement = connection.createStatement();
            ResultSet none = statement.executeQuery("SELECT * FROM " + name + " WHERE 1 = 0")) {
            ResultSetMetaData described = none.getMetaData();
            Set<String> columns = new HashSet<>();
            for (int column = 1; column <= described.getColumnCount(); column++) {
                columns.add(described.getColumnName(column).toLowerCase(Locale.ROOT));
            }
            return columns;
        }
    }

    private String column() {
        return keepsLogs ? "next_id" : "HIGH_WATER_MARK";
    }

    private long stored(long mark) {
        return keepsLogs ? mark + 1 : mark;
    }

    private static String where(int partition) {
        return " WHERE partition_id = " + partition;
    }

    private static String literal(String log) {
        return "'" + HexFormat.of().toHexDigits(HexFormat.fromHexDigitsToLong(log)) + "'";
    }
}

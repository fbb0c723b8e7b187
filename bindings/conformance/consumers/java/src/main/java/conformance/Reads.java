package conformance;

import java.sql.CallableStatement;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.sql.Types;

/** The verbs of a decision. */
final class Reads {
    private Reads() {
    }

    /** Performs the reads of the command "submit", and returns the last number that was read. */
    static long perform(String reads, Connection connection) throws SQLException {
        long value = 0;
        for (String read : reads.split("~")) {
            String[] parts = read.split("\\|", 2);
            switch (parts[0]) {
                case "sql" -> execute(connection, parts[1]);
                case "query" -> value = query(connection, parts[1], 0);
                case "cursor" -> value = query(connection, parts[1], 1);
                case "call" -> value = call(connection, parts[1]);
                case "fail" -> throw new IllegalStateException("scripted refusal");
                default -> throw new IllegalArgumentException("unknown verb " + parts[0]);
            }
        }
        return value;
    }

    private static void execute(Connection connection, String text) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            statement.execute(text);
        }
    }

    /** With a fetch size other than 0, the drivers leave the rows on the server until they are needed. */
    private static long query(Connection connection, String text, int fetchSize) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            statement.setFetchSize(fetchSize);
            ResultSet rows = statement.executeQuery(text);
            rows.next();
            return rows.getLong(1);
        }
    }

    private static long call(Connection connection, String name) throws SQLException {
        try (CallableStatement call = connection.prepareCall("{? = call " + name + "()}")) {
            call.registerOutParameter(1, Types.BIGINT);
            call.execute();
            return call.getLong(1);
        }
    }
}

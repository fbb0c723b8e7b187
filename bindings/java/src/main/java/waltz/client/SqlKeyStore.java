package waltz.client;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;

/**
 * Stores a vault's keys in the table {@code waltz_keys}. The log cannot rebuild this table, so give it a database of
 * its own, and back that up.
 */
public final class SqlKeyStore implements BulkKeyStore {
    /** In the order of the native library's statements. */
    private enum Sql { CREATE, GET, INSERT, UPDATE }

    private final List<?> statements = (List<?>) Native.LIBRARY.ask("key_table");
    private final DataSource dataSource;
    /** Null for an ordinary pool. */
    private final SeparateConnections separate;

    /**
     * Implemented by a data source that may return the connection of a running transaction. Keys must be read and
     * committed outside of that transaction, so the store asks for its connections here.
     */
    public interface SeparateConnections {
        /** Returns a connection that takes part in no transaction of the current thread. */
        Connection getSeparateConnection() throws SQLException;
    }

    /** Uses a pool of connections to the primary database, and creates the table if it is missing. */
    public SqlKeyStore(DataSource dataSource) throws SQLException {
        this.dataSource = dataSource;
        this.separate = separateConnectionsOf(dataSource);
        try {
            execute(Sql.CREATE);
        } catch (SQLException failure) {
            // It can fail although the table exists: in a race, or for lack of the privilege.
            try {
                get("");
            } catch (SQLException missing) {
                failure.addSuppressed(missing);
                throw failure;
            }
        }
    }

    @Override
    public String get(String name) throws SQLException {
        return execute(Sql.GET, name);
    }

    @Override
    public void insert(String name, String value) throws SQLException {
        execute(Sql.INSERT, value, name);
    }

    @Override
    public void update(String name, String value) throws SQLException {
        execute(Sql.UPDATE, value, name);
    }

    @Override
    public Map<String, String> getEntries(List<String> names) throws SQLException {
        try (Connection connection = connect();
            PreparedStatement statement = prepareBulk(connection, "get_entries", names);
            ResultSet rows = statement.executeQuery()) {
            Map<String, String> found = new HashMap<>();
            while (rows.next()) {
                found.put(rows.getString(1), rows.getString(2));
            }
            return found;
        }
    }

    @Override
    public int insertEntries(Map<String, String> entries) throws SQLException {
        try (Connection connection = connect();
            PreparedStatement statement = prepareBulk(connection, "insert_entries", entries)) {
            return Math.max(0, statement.executeUpdate());
        }
    }

    private static SeparateConnections separateConnectionsOf(DataSource source) {
        try {
            return source.isWrapperFor(SeparateConnections.class) ? source.unwrap(SeparateConnections.class) : null;
        } catch (SQLException | UnsupportedOperationException noWrapper) {
            return null;
        }
    }

    private Connection connect() throws SQLException {
        return separate == null ? dataSource.getConnection() : separate.getSeparateConnection();
    }

    private String execute(Sql sql, String... parameters) throws SQLException {
        try (Connection connection = connect();
            PreparedStatement statement = prepare(connection, statements.get(sql.ordinal()), Arrays.asList(parameters));
            ResultSet rows = statement.execute() ? statement.getResultSet() : null) {
            return rows != null && rows.next() ? rows.getString(1) : null;
        }
    }

    private static PreparedStatement prepareBulk(Connection connection, String operation, Object argument)
        throws SQLException {
        boolean isPostgres = "PostgreSQL".equals(connection.getMetaData().getDatabaseProductName());
        List<?> statement = (List<?>) Native.LIBRARY.ask("key_statement", operation, isPostgres, argument);
        return prepare(connection, statement.get(0), (List<?>) statement.get(1));
    }

    /** If this fails, closing the connection closes the statement. */
    private static PreparedStatement prepare(Connection connection, Object sql, List<?> parameters)
        throws SQLException {
        connection.setAutoCommit(true);
        PreparedStatement statement = connection.prepareStatement(((String) sql).replace("$1", "?").replace("$2", "?"));
        for (int index = 0; index < parameters.size(); index++) {
            statement.setString(index + 1, (String) parameters.get(index));
        }
        return statement;
    }
}

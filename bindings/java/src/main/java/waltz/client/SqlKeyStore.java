package waltz.client;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.List;
import javax.sql.DataSource;

/**
 * Stores a vault's keys in the table {@code waltz_keys}. The log cannot rebuild this table, so give it a database of
 * its own, and back that up.
 */
public final class SqlKeyStore implements VaultKeyStore {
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

    private static SeparateConnections separateConnectionsOf(DataSource source) {
        try {
            return source.isWrapperFor(SeparateConnections.class) ? source.unwrap(SeparateConnections.class) : null;
        } catch (SQLException | UnsupportedOperationException noWrapper) {
            return null;
        }
    }

    private String execute(Sql sql, String... parameters) throws SQLException {
        String text = ((String) statements.get(sql.ordinal())).replace("$1", "?").replace("$2", "?");
        try (Connection connection = separate == null ? dataSource.getConnection() : separate.getSeparateConnection();
            PreparedStatement statement = connection.prepareStatement(text)) {
            connection.setAutoCommit(true);
            for (int index = 0; index < parameters.length; index++) {
                statement.setString(index + 1, parameters[index]);
            }
            try (ResultSet rows = statement.execute() ? statement.getResultSet() : null) {
                return rows != null && rows.next() ? rows.getString(1) : null;
            }
        }
    }
}

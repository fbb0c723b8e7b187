package waltz.spring;

import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.boot.jdbc.DataSourceBuilder;
import waltz.client.BulkKeyStore;
import waltz.client.SqlKeyStore;

/** The key store that {@code waltz.vault.url} names. Its pool is no bean, which would replace the primary one. */
final class KeyDatabase implements BulkKeyStore, AutoCloseable {
    private final DataSource pool;
    private final SqlKeyStore keys;

    KeyDatabase(WaltzProperties.KeyStore properties) throws Exception {
        pool = DataSourceBuilder.create().url(properties.url()).username(properties.username())
            .password(properties.password()).build();
        try {
            keys = new SqlKeyStore(pool);
        } catch (SQLException | RuntimeException error) {
            close();
            throw error;
        }
    }

    @Override
    public String get(String name) throws SQLException {
        return keys.get(name);
    }

    @Override
    public void insert(String name, String value) throws SQLException {
        keys.insert(name, value);
    }

    @Override
    public void update(String name, String value) throws SQLException {
        keys.update(name, value);
    }

    @Override
    public Map<String, String> getEntries(List<String> names) throws SQLException {
        return keys.getEntries(names);
    }

    @Override
    public int insertEntries(Map<String, String> entries) throws SQLException {
        return keys.insertEntries(entries);
    }

    @Override
    public void close() throws Exception {
        if (pool instanceof AutoCloseable closeable) {
            closeable.close();
        }
    }
}

package waltz.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import waltz.client.AbstractClientCallbacksForJDBC;
import waltz.client.CompareOptions;
import waltz.client.Comparison;
import waltz.client.ImportRow;
import waltz.client.JdbcOptions;
import waltz.client.Rebuild;
import waltz.client.Rehearsal;
import waltz.client.Transaction;
import waltz.client.WaltzClientConfig;

/** The database that {@code waltz.rebuild.compare} names. It is only read. */
final class ServingDatabase extends AbstractClientCallbacksForJDBC {
    private final WaltzProperties.Compare properties;
    private final CompareOptions options;

    ServingDatabase(WaltzProperties.Compare properties) {
        super(dataSource(properties), new JdbcOptions().events("*").table(properties.marks()).createTable(false));
        this.properties = properties;
        options = new CompareOptions().tables(properties.tables().toArray(String[]::new))
            .ignore(properties.ignore().toArray(String[]::new));
    }

    private static DataSource dataSource(WaltzProperties.Compare properties) {
        if (properties.url() == null) {
            throw new IllegalStateException("set waltz.rebuild.compare.url to the JDBC URL of the serving database");
        }
        return new DriverManagerDataSource(properties.url(), properties.username(), properties.password());
    }

    /** Returns the comparison with the rebuild's copy, and throws if the two differ. */
    Comparison requireEqualTo(Rebuild rebuild) throws SQLException {
        Comparison comparison = rebuild.compare(this, options);
        if (!comparison.isEqual()) {
            throw new IllegalStateException(comparison.toString());
        }
        return comparison;
    }

    /** Rehearses an import of this database's rows, and throws if the copy would differ. */
    Comparison rehearse(ImportSource source, SpringCallbacks copy, WaltzClientConfig config) throws SQLException {
        try (Stream<ImportRow> rows = source.rows(dataSource(properties))) {
            return Rehearsal.run(source.options(), rows.iterator(), this, copy, options, config);
        }
    }

    @Override
    protected void applyTransaction(Transaction transaction, Connection connection) {
        throw new UnsupportedOperationException("a rebuild applies nothing to the serving database");
    }
}

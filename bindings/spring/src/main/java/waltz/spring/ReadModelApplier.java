package waltz.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.DataSourceUtils;
import waltz.client.ReadModel;
import waltz.client.Transaction;

/** The applier of an application that has {@link ReadModel} beans. */
record ReadModelApplier(ReadModel model, DataSource dataSource) implements BatchApplier {
    @Override
    public void apply(Transaction transaction) throws SQLException {
        applyTogether(List.of(transaction));
    }

    @Override
    public void applyTogether(List<Transaction> transactions) throws SQLException {
        Connection connection = DataSourceUtils.doGetConnection(dataSource);
        try {
            model.apply(transactions, connection, PersistenceContexts::flush);
        } finally {
            DataSourceUtils.releaseConnection(connection, dataSource);
        }
    }
}

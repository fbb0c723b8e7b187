package waltz.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Set;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.support.SQLExceptionSubclassTranslator;
import org.springframework.transaction.PlatformTransactionManager;
import waltz.client.TransactionFramework;

/** Connects Spring to the database transactions of batches and trials. */
record SpringTransactions(PlatformTransactionManager manager, String dataSourceName, boolean generatesKeys,
    Set<String> generatedColumns) implements TransactionFramework {
    private static final String TASK = "trying a decision";

    @Override
    public Participant join(Connection connection) {
        return new Batch(manager, dataSourceName, connection, generatesKeys, generatedColumns);
    }

    /** A failed flush or deferred constraint becomes a {@link DataAccessException}, as in an ordinary commit. */
    @Override
    public Throwable translate(Throwable rejection) {
        if (rejection instanceof SQLException error) {
            DataAccessException translated = new SQLExceptionSubclassTranslator().translate(TASK, null, error);
            return translated == null ? new UncategorizedSQLException(TASK, null, error) : translated;
        }
        return PersistenceContexts.translate(manager, rejection);
    }
}

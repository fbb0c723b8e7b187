package waltz.spring;

import org.apache.commons.logging.LogFactory;
import waltz.client.Throwables;
import waltz.client.Transaction;

/** The bean that applies committed transactions to the application's database. An application has at most one. */
@FunctionalInterface
public interface TransactionApplier {
    /**
     * Changes rows for one transaction. {@code JdbcTemplate}, JPA and {@code @Transactional} methods that are called
     * on this thread join the database transaction that moves the mark. After a failure the database transaction is
     * rolled back and this is called again, so it must have no other effects.
     */
    void apply(Transaction transaction) throws Exception;

    /** Called when a transaction could not be applied. It will be retried. By default this logs the error. */
    default void onFailure(int partitionId, long transactionId, Throwable error) {
        LogFactory.getLog("waltz").error(
            "transaction " + transactionId + " of partition " + partitionId + " failed to apply and is retried",
            Throwables.printable(error));
    }
}

package waltz.spring;

import java.util.List;
import waltz.client.Transaction;

/** A {@link TransactionApplier} that can also apply several transactions at once, which saves round trips. */
public interface BatchApplier extends TransactionApplier {
    /**
     * Changes rows for two or more consecutive transactions, in one Spring transaction. The effect must equal that of
     * {@link #apply} for each. If this throws, its changes are rolled back and the transactions are applied one by one.
     */
    void applyTogether(List<Transaction> transactions) throws Exception;
}

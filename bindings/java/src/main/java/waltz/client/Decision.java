package waltz.client;

/**
 * Computes a transaction from the application's state. The client executes it again after each conflict, so it must
 * have no side effects.
 *
 * @param <T> the type of the value that is returned to the submitter
 */
@FunctionalInterface
public interface Decision<T> {
    /** Sets the transaction in the builder. If nothing is set, the decision declines and nothing is appended. */
    T decide(TransactionBuilder builder) throws Exception;
}

package waltz.client;

/**
 * Computes a transaction, as often as it takes. So it must do nothing but read and decide.
 *
 * @param <T> what it tells its caller
 */
@FunctionalInterface
public interface Decision<T> {
    /** Declines, unless it sets something in the builder. */
    T decide(TransactionBuilder builder) throws Exception;
}

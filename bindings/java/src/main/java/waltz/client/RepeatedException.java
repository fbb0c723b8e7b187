package waltz.client;

/**
 * A decision was discarded, because its request name is already in the log. The request has succeeded before, so there
 * is nothing to retry.
 */
public final class RepeatedException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    /** The transaction of the earlier attempt, or the last one of its group. */
    public final long transactionId;

    RepeatedException(long transactionId) {
        super("this request was already appended as transaction " + transactionId + "; nothing was appended now");
        this.transactionId = transactionId;
    }
}

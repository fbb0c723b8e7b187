package waltz.client;

/**
 * An entity's history has a change that this program cannot decode or apply. Upgrade the program if a newer version
 * wrote the change. Otherwise skip or replace it with {@link Entities#repair}.
 */
public final class UnreadableException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;
    private static final int MAX_CAUSES = 20;

    /** The partition of the transaction. */
    public final int partitionId;
    /** The transaction that has the change. */
    public final long transactionId;

    UnreadableException(String message, int partitionId, long transactionId) {
        super(message);
        this.partitionId = partitionId;
        this.transactionId = transactionId;
    }

    /** Returns whether an error is such an exception, or has one among its causes. */
    static boolean isCauseOf(Throwable error) {
        Throwable cause = error;
        for (int depth = 0; cause != null && depth < MAX_CAUSES; depth++) {
            if (cause instanceof UnreadableException) {
                return true;
            }
            try {
                cause = cause.getCause();
            } catch (Throwable overridden) {
                return false;
            }
        }
        return false;
    }
}

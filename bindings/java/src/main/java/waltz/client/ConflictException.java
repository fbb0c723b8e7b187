package waltz.client;

/**
 * The append was rejected because a lock changed after the mark at which the transaction was computed. Apply the log up
 * to {@link #transactionId}, then compute the transaction again.
 */
public final class ConflictException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    /** The id of the conflicting transaction, or an upper bound for it if {@link #exact} is false. */
    public final long transactionId;
    /** The {@link PartitionLocalLock#hash} of the lock. */
    public final long lock;
    /** False if the conflict may be a false positive, because the mark is too old for an exact check. */
    public final boolean exact;

    ConflictException(String message, long transactionId, long lock, boolean exact) {
        super(message);
        this.transactionId = transactionId;
        this.lock = lock;
        this.exact = exact;
    }
}

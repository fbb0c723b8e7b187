package waltz.client;

/** A lock was changed since the mark. Apply the transaction that is in the way, and compute again. */
public final class ConflictException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    /** The transaction that is in the way. */
    public final long transactionId;
    /** The {@link PartitionLocalLock#hash} of the lock. */
    public final long lock;
    /** Otherwise the conflict is a precaution: the mark is very old. */
    public final boolean exact;

    ConflictException(String message, long transactionId, long lock, boolean exact) {
        super(message);
        this.transactionId = transactionId;
        this.lock = lock;
        this.exact = exact;
    }
}

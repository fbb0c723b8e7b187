package waltz.client;

/**
 * What a snapshot has read can't be trusted, because a migration changed one of its tables or its connection was lost.
 * Closing the snapshot throws this. The client then executes the decision or job again, even if that catches it.
 */
public final class StaleSnapshotException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    StaleSnapshotException(String message) {
        super(message);
    }
}

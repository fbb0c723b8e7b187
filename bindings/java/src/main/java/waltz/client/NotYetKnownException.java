package waltz.client;

/**
 * Thrown by callbacks: the transaction is for a newer version of the service. The partition stands still until an
 * instance of that version has applied it to the same database.
 */
public final class NotYetKnownException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Says what is not known, such as the name of an event. */
    public NotYetKnownException(String message) {
        super(message);
    }
}

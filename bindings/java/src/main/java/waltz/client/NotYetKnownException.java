package waltz.client;

/**
 * Thrown by a callback when only a newer version of the service can apply a transaction. The partition stalls until an
 * instance of that version has applied the transaction to the same database.
 */
public final class NotYetKnownException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Creates the exception. The message should name what is unknown, such as an event name. */
    public NotYetKnownException(String message) {
        super(message);
    }
}

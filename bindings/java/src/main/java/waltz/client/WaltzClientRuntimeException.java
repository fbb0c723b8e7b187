package waltz.client;

/** Something failed in the client or the cluster. Each subclass says what to do. */
public class WaltzClientRuntimeException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Says what happened. */
    public WaltzClientRuntimeException(String message) {
        super(message);
    }

    /** Says what happened, and why. */
    public WaltzClientRuntimeException(String message, Throwable cause) {
        super(message, cause);
    }
}

package waltz.client;

/** The base class of client and cluster errors. Each subclass documents how to react. */
public class WaltzClientRuntimeException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Creates an exception with a message. */
    public WaltzClientRuntimeException(String message) {
        super(message);
    }

    /** Creates an exception with a message and a cause. */
    public WaltzClientRuntimeException(String message, Throwable cause) {
        super(message, cause);
    }
}

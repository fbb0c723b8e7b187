package waltz.client;

/** The call timed out, and nothing was appended. The message gives the cause of the delay. */
public final class ClientTimeoutException extends UnavailableException {
    private static final long serialVersionUID = 1;

    ClientTimeoutException(String message) {
        super(message);
    }
}

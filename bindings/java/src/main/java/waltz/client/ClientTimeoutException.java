package waltz.client;

/** The time was up, and nothing was appended. The message says what stood in the way. */
public final class ClientTimeoutException extends UnavailableException {
    private static final long serialVersionUID = 1;

    ClientTimeoutException(String message) {
        super(message);
    }
}

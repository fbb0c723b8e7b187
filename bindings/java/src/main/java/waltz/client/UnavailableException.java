package waltz.client;

/** It can't be done now, and nothing was appended. Try again. */
public class UnavailableException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    UnavailableException(String message) {
        super(message);
    }
}

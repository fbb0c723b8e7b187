package waltz.client;

/** The call failed for a temporary reason, and nothing was appended. It is safe to retry. */
public class UnavailableException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    UnavailableException(String message) {
        super(message);
    }
}

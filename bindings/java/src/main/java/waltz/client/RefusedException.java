package waltz.client;

/** The request is invalid or exceeds a limit. Retrying does not help. */
public class RefusedException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    RefusedException(String message) {
        super(message);
    }
}

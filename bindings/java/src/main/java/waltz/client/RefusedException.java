package waltz.client;

/** The request is wrong or over a limit. Trying again does not help. */
public class RefusedException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    RefusedException(String message) {
        super(message);
    }
}

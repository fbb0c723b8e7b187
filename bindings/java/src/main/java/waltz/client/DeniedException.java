package waltz.client;

/** The token or certificate lacks the role. */
public final class DeniedException extends RefusedException {
    private static final long serialVersionUID = 1;

    DeniedException(String message) {
        super(message);
    }
}

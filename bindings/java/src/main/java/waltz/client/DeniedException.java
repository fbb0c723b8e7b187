package waltz.client;

/** Access was denied: the client's token or certificate does not grant the required role. */
public final class DeniedException extends RefusedException {
    private static final long serialVersionUID = 1;

    DeniedException(String message) {
        super(message);
    }
}

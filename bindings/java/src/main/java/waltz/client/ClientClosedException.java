package waltz.client;

/** The client was closed, and nothing was appended. Create a new client to continue. */
public final class ClientClosedException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    ClientClosedException(String message) {
        super(message);
    }
}

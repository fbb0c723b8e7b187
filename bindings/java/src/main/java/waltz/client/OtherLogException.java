package waltz.client;

/** The mark belongs to another log, or lies beyond the end of this log. Check which log the state was built from. */
public final class OtherLogException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    OtherLogException(String message) {
        super(message);
    }
}

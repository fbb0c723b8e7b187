package waltz.client;

/** The mark is of another log, or beyond the end of this one. Find out where it is from. */
public final class OtherLogException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    OtherLogException(String message) {
        super(message);
    }
}

package waltz.client;

/** The required transactions were trimmed from the log. Restore application state that reaches {@link #start}. */
public final class TrimmedException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    /** The log starts after this mark. */
    public final long start;

    TrimmedException(String message, long start) {
        super(message);
        this.start = start;
    }
}

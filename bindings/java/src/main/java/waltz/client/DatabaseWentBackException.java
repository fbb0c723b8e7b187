package waltz.client;

/**
 * Thrown by callbacks or a context: the database lacks what the client has applied. The client asks where the
 * database is, and goes on from there. The context is executed again.
 */
public final class DatabaseWentBackException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Says what was found, such as the mark of the database. */
    public DatabaseWentBackException(String message) {
        super(message);
    }
}

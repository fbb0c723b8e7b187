package waltz.client;

/**
 * Thrown by a callback or context when the database lacks transactions that the client has already applied, for example
 * after a restore. The client reads the database's mark again and resumes from there. The context is executed again.
 */
public final class DatabaseWentBackException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Creates the exception. The message should describe what was found, such as the database's mark. */
    public DatabaseWentBackException(String message) {
        super(message);
    }
}

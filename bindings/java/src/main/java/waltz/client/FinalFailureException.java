package waltz.client;

/**
 * Thrown by a job's handler or final decision when no retry can help. The job's attempts are then used up. Unless the
 * worker has {@link WorkerOptions#onExhausted}, it is parked at once, and later jobs of its key wait for it.
 */
public class FinalFailureException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Creates the exception. The log stores the message. */
    public FinalFailureException(String message) {
        super(message);
    }

    /** Creates the exception with a cause, which is logged but not stored. */
    public FinalFailureException(String message, Throwable cause) {
        super(message, cause);
    }
}

package waltz.client;

/** Handles the jobs of a {@link Worker}. It runs at least once for each job, and on several threads at a time. */
@FunctionalInterface
public interface JobHandler {
    /**
     * The job is done when this returns, and has failed if it throws. What it sets in {@code result} is committed
     * together with the job's completion, exactly once. If that has a conflict, the handler runs again.
     * {@link Entities#within} adds decisions on entities to the result.
     */
    void handle(Job job, TransactionBuilder result) throws Exception;
}

package waltz.client;

/** Ends the jobs whose attempts are used up. See {@link WorkerOptions#onExhausted}. */
@FunctionalInterface
public interface ExhaustionHandler {
    /**
     * Runs in place of the {@link JobHandler}, under the same rules: what it sets or decides is committed together with
     * the job's completion, exactly once. If it throws, it runs again after a backoff. Only a
     * {@link FinalFailureException} parks the job.
     */
    void handle(Job job, Exhaustion exhaustion, TransactionBuilder result) throws Exception;
}

package waltz.client;

/** How {@link WaltzClient#waitForJobs(java.time.Duration, JobFailures)} treats a job that has failed. */
public enum JobFailures {
    /** Throws {@link RefusedException}. */
    RAISE,
    /** Returns the job, without waiting for its retries or for the later jobs of its key. */
    RETURN,
    /** Waits for the job's retries, and returns it if it gets parked. Advancing the clock does not shorten backoffs. */
    RETRY
}

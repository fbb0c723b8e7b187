package waltz.client;

/**
 * One attempt at a job.
 *
 * @param id the idempotency key for calls to other systems, which is the same in every attempt
 * @param key the key that orders the job, or null for an event of a worker without a key
 * @param attempt one more than the number of recorded failures
 * @param transaction the event, timer or delivered message that caused the job
 */
public record Job(String id, String key, int attempt, Transaction transaction) {
}

package waltz.client;

import java.util.Objects;

/**
 * One attempt at a job.
 *
 * @param id the idempotency key for calls to other systems, which is the same in every attempt
 * @param key the key that orders the job, or null for an event of a worker without a key; for a subscribed
 *     change, the key of the changed entity
 * @param attempt one more than the number of recorded failures
 * @param transaction the event, timer or delivered message that caused the job
 */
public record Job(String id, String key, int attempt, Transaction transaction) {
    /**
     * Returns the data as JSON text. A transaction of an entity can have several changes, so it becomes an array of
     * objects with the fields {@code key} and {@code change}. Any other batch becomes an array of its records.
     */
    public String json() {
        Object text = Native.LIBRARY.ask("json_of", transaction.getData(), transaction.getLabels());
        return Serializer.UTF_8.deserialize((byte[]) text);
    }

    /**
     * Returns the change that this job is for, in a worker with {@link WorkerOptions#changes}.
     *
     * @throws IllegalStateException if the change has another type, or the job is a timer, a message or another event
     */
    public <C> C change(Class<C> type) {
        Object change = RunningJobs.attemptOf(this).change;
        if (!type.isInstance(change)) {
            String found = change == null ? "no change of the worker's entities" : "a " + change.getClass().getName();
            throw new IllegalStateException("job " + id + " has " + found + ", and no " + type.getName());
        }
        return type.cast(change);
    }

    /**
     * Names the job's result, so that it is committed at most once even if several jobs produce it. If the name is
     * already in the partition, the job completes without its result and its decisions on entities.
     */
    public void once(String request) {
        RunningJobs.handleOf(this).ask("once", request);
    }

    /**
     * Sets the job's final decision, which runs on the handler's thread after the handler has returned. Its transaction
     * is the job's result. After a conflict only the decision runs again, so it can record a call to another system
     * whatever has happened meanwhile. If it sets nothing, the job completes without a result. If it throws, the
     * attempt fails. Its value is ignored, and the handler itself must not set a result.
     */
    public void finishWith(Decision<?> decision) {
        RunningJobs.attemptOf(this).setFinalDecision(Objects.requireNonNull(decision, "the decision"));
    }
}

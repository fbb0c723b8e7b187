package waltz.client;

import java.time.Duration;
import java.time.Instant;

/**
 * Names a job for a later time. The methods return transactions for {@link Draft#followedBy}. A worker has at most one
 * timer per key and partition, and scheduling it again replaces it.
 *
 * @param worker the name of the worker that handles the job
 * @param key the timer's key, which is stored as text, so keep personal data out of it
 */
public record JobTimer(String worker, String key) {
    /** Schedules the job for a delay after the commit. */
    public Draft after(Duration delay, byte[] data) {
        return schedule("after", delay, data);
    }

    /** Schedules the job for a time on the cluster's clock. */
    public Draft at(Instant time, byte[] data) {
        return schedule("at", Duration.between(Instant.EPOCH, time), data);
    }

    /**
     * Cancels the timer, even if its handler is running. The append conflicts if the timer was scheduled or completed
     * after its mark.
     */
    public Draft cancel() {
        return Worker.draft(worker, "waltz-timer-cancelled", key, new byte[0]).writeLock(lock());
    }

    private Draft schedule(String label, Duration time, byte[] data) {
        Draft draft = Worker.draft(worker, "waltz-timer", key, data);
        return draft.label(label, Long.toString(Request.micros(time))).appendLock(lock());
    }

    private PartitionLocalLock lock() {
        return new PartitionLocalLock("waltz-timer", worker + "/" + key);
    }
}

package waltz.client;

import java.time.Duration;
import java.time.Instant;
import java.util.Objects;

/**
 * Names a job for a later time. The methods return transactions for {@link Draft#followedBy}. A worker has at most one
 * timer per key and partition, and scheduling it again replaces it.
 *
 * @param worker the name of the worker that handles the job
 * @param key the timer's key, which is stored as text, so keep personal data out of it
 */
public record JobTimer(String worker, String key) {
    private static final Duration LONGEST_DELAY = Duration.ofDays(1000 * 365);

    /**
     * Schedules the job for a delay after the commit. A negative delay means now.
     *
     * @throws IllegalArgumentException if the delay is longer than 1,000 years
     */
    public Draft after(Duration delay, byte[] data) {
        if (Objects.requireNonNull(delay, "a timer's delay").compareTo(LONGEST_DELAY) > 0) {
            throw new IllegalArgumentException("a timer's delay can be at most 1,000 years, not " + delay);
        }
        return Envelopes.draft(data, "timer_after", worker, key, delay);
    }

    /**
     * Schedules the job for a time on the cluster's clock. A past time means now.
     *
     * @throws IllegalArgumentException if the time is more than 1,000 years away
     */
    public Draft at(Instant time, byte[] data) {
        if (Objects.requireNonNull(time, "a timer's time").isAfter(Instant.now().plus(LONGEST_DELAY))) {
            throw new IllegalArgumentException("a timer's time can be at most 1,000 years away, not " + time);
        }
        return Envelopes.draft(data, "timer_at", worker, key, Duration.between(Instant.EPOCH, time));
    }

    /**
     * Cancels the timer, even if its handler is running. The append conflicts if the timer was scheduled or completed
     * after its mark.
     */
    public Draft cancel() {
        return Envelopes.draft(new byte[0], "timer_cancellation", worker, key);
    }
}

package waltz.client;

import java.time.Duration;

/**
 * The timeout and retry limit of an append or a decision.
 *
 * @param timeout how long the call may take; null sets no deadline
 * @param retries the maximum number of retries; with null, a decision is retried without limit and an append never
 */
public record CallLimits(Duration timeout, Integer retries) {
    /** No deadline and the default retries. Calls that take no limits behave like this. */
    public static final CallLimits DEFAULT = new CallLimits(null, null);

    /** Returns limits with the given timeout and the default retries. */
    public static CallLimits of(Duration timeout) {
        return new CallLimits(timeout, null);
    }
}

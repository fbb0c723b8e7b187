package waltz.client;

import java.time.Duration;

/**
 * The original name of {@link CallLimits}. Every call accepts both types; prefer {@code CallLimits} in new code.
 *
 * @param timeout see {@link CallLimits#timeout()}
 * @param retries see {@link CallLimits#retries()}
 */
public record Patience(Duration timeout, Integer retries) {
    /** The equivalent of {@link CallLimits#DEFAULT}. */
    public static final Patience DEFAULT = new Patience(null, null);

    /** The equivalent of {@link CallLimits#of}. */
    public static Patience of(Duration timeout) {
        return new Patience(timeout, null);
    }

    /** Returns the same timeout and retry limit as {@link CallLimits}. */
    public CallLimits toCallLimits() {
        return new CallLimits(timeout, retries);
    }
}

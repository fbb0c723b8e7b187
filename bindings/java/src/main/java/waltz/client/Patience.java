package waltz.client;

import java.time.Duration;

/**
 * How long and how often a call may try.
 *
 * @param timeout null is for ever
 * @param retries null: a decision is executed as often as it takes, and a single append is not sent again
 */
public record Patience(Duration timeout, Integer retries) {
    /** What calls have that name none. */
    public static final Patience DEFAULT = new Patience(null, null);

    /** Gives up after this long. */
    public static Patience of(Duration timeout) {
        return new Patience(timeout, null);
    }
}

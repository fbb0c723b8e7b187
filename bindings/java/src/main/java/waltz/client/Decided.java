package waltz.client;

import java.util.OptionalLong;

/**
 * The result of a decision. Check {@link #committedButNotApplied} before reading the transaction's effects.
 *
 * @param <T> the type of the decision's value
 * @param value what the last execution of the decision returned
 * @param transactionId the id of the committed transaction; empty if the decision declined
 */
public record Decided<T>(T value, OptionalLong transactionId) {
    /** A third component would break record patterns, so the rare results that are not applied are listed here. */
    private static final WeakIdentitySet NOT_APPLIED = new WeakIdentitySet();

    /** Returns a result for which {@link #committedButNotApplied} is true. */
    public static <T> Decided<T> notApplied(T value, long transactionId) {
        Decided<T> decided = new Decided<>(value, OptionalLong.of(transactionId));
        NOT_APPLIED.add(decided);
        return decided;
    }

    /**
     * Returns the id that answers a request that callers repeat. The decision has either set the request's transaction,
     * or found an earlier attempt's transaction and returned its id.
     *
     * @throws IllegalStateException if the decision has done neither
     */
    public static long appendedOrFound(Decided<Long> decided) {
        Long appended = decided.transactionId.isPresent() ? decided.transactionId.getAsLong() : null;
        try {
            return Native.LIBRARY.askNumber("appended_or_found", appended, decided.value);
        } catch (IllegalArgumentException neither) {
            throw new IllegalStateException(neither.getMessage(), neither);
        }
    }

    /**
     * Whether the transaction is in the log, but this client had not applied it when the call ended: the callback
     * failed and is being retried, the deadline passed, the partition was unmounted, or the client was closed. Do not
     * submit the decision again. {@link WaltzClient#awaitApplied} waits for the transaction.
     *
     * <p>This is not a component of the record: {@code equals} ignores it, and a copy does not have it.
     */
    public boolean committedButNotApplied() {
        return NOT_APPLIED.contains(this);
    }

    @Override
    public String toString() {
        String note = committedButNotApplied() ? ", committed but not applied" : "";
        return "Decided[value=" + value + ", transactionId=" + transactionId + note + "]";
    }
}

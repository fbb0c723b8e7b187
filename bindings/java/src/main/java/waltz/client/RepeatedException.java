package waltz.client;

import java.util.Optional;

/**
 * A decision was discarded, because its request name is already in the log. The request has succeeded before, so there
 * is nothing to retry.
 */
public final class RepeatedException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    /** The transaction of the earlier attempt, or the last one of its group. */
    public final long transactionId;
    /** JSON, or null if the earlier attempt has stored no answer. */
    private final String answer;

    RepeatedException(long transactionId, String answer) {
        super("this request was already appended as transaction " + transactionId + "; nothing was appended now");
        this.transactionId = transactionId;
        this.answer = answer;
    }

    /**
     * Returns the value that the earlier attempt has {@linkplain NamedRequest#storeAnswer stored}. The result is empty
     * if that attempt has stored no answer, or if the serializer returns null.
     */
    public <T> Optional<T> answer(Serializer<T> serializer) {
        return Optional.ofNullable(answer).map(Serializer.UTF_8::serialize).map(serializer::deserialize);
    }
}

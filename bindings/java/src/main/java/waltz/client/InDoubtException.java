package waltz.client;

/**
 * The transaction was sent, but the client stopped waiting before the reply arrived, so it may have committed.
 * Appending it again could create a duplicate: check with {@link WaltzClient#outcomeOf} first.
 */
public final class InDoubtException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    /** Identifies the attempt for {@link WaltzClient#outcomeOf}, and can be stored. Null after an interrupt. */
    public final String attempt;

    InDoubtException(String message, String attempt) {
        super(message);
        this.attempt = attempt;
    }
}

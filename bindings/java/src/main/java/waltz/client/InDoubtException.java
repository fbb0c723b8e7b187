package waltz.client;

/** The transaction was sent, and given up before its answer came. Don't simply append it again. */
public final class InDoubtException extends WaltzClientRuntimeException {
    private static final long serialVersionUID = 1;

    /** {@link WaltzClient#outcomeOf} tells by this what became of it. It can be stored. Null after an interrupt. */
    public final String attempt;

    InDoubtException(String message, String attempt) {
        super(message);
        this.attempt = attempt;
    }
}

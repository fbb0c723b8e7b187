package waltz.client;

/** A stored change does not fit this program's types. */
final class UndecodableChange extends IllegalArgumentException {
    private static final long serialVersionUID = 1;

    /** Whether only strict reading refuses the change, because a field or a digit would be lost. */
    final boolean isPartial;

    UndecodableChange(String message, Throwable cause) {
        this(message, cause, false);
    }

    UndecodableChange(String message, Throwable cause, boolean isPartial) {
        super(message, cause);
        this.isPartial = isPartial;
    }

    /** The native library quotes this text, and the name of a hidden class would not help its reader. */
    @Override
    public String toString() {
        return getMessage();
    }
}

package waltz.client;

/** There is no such partition or transaction, or the client does not mount the partition. */
public final class NotFoundException extends RefusedException {
    private static final long serialVersionUID = 1;

    NotFoundException(String message) {
        super(message);
    }
}

package waltz.spring;

/** How the handlers that are passed to {@link waltz.client.WaltzClient#worker} use the database. */
public enum HandlerMode {
    /** A handler reads a snapshot until its first write, and then uses the database as a request does. */
    SNAPSHOT_UNTIL_WRITE,
    /** A handler runs in one Spring transaction that reads a snapshot, like a {@link WaltzWorker} method. */
    READ_ONLY,
    /** Every handler runs as if it were wrapped in {@link WaltzTemplate#withoutSnapshot}. */
    WITHOUT_SNAPSHOT
}

package waltz.spring;

/** How a job's handler uses the database. */
enum HandlerMode {
    /** A handler reads a snapshot until its first write, and then uses the database as a request does. */
    SNAPSHOT_UNTIL_WRITE,
    /** A handler runs in one Spring transaction that reads a snapshot, like a {@link WaltzWorker} method. */
    READ_ONLY,
    /** A handler uses the database as a request does. See {@link WaltzTemplate#withoutSnapshot}. */
    WITHOUT_SNAPSHOT
}

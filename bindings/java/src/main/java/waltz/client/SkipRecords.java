package waltz.client;

/**
 * The records that {@link AbstractClientCallbacksForJDBC} does not pass to the application. The mark advances over
 * them. No choice skips erasures or repairs.
 */
public enum SkipRecords {
    /** The application gets every transaction, so ids have no gaps. */
    NOTHING,
    /** Skips {@link EventKind#BOOKKEEPING}. This is the default. */
    BOOKKEEPING,
    /** Skips all records of workers: {@link EventKind#BOOKKEEPING} and {@link EventKind#ENVELOPE}. */
    WORKERS
}

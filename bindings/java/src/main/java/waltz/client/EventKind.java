package waltz.client;

/** Whose record a transaction is, by its event name. */
public enum EventKind {
    /** Any name that is not listed below, or no name. */
    APPLICATION,
    /** A worker's progress and checkpoints: {@code waltz-jobs} and {@code waltz-checkpoint}. Their data is binary. */
    BOOKKEEPING,
    /** Timers, their cancellations, messages and their deliveries. They carry the application's data to a worker. */
    ENVELOPE,
    /** Erasures, and the repairs, layouts, claims and snapshots of entities. */
    MAINTENANCE
}

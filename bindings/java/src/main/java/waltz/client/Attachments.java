package waltz.client;

/**
 * What a decision on entities carries besides its changes. It is committed atomically with them, or dropped if the
 * decision throws. {@link Entities#decideWith} and {@link EntityContext#attachments} provide it. After the decision has
 * returned, the methods throw {@link IllegalStateException}.
 */
public final class Attachments {
    private final Handle entities;
    /** Has the labels and tags for the transaction with the changes, the condition, and the rest of the group. */
    private Draft draft;
    private boolean hasEnded;

    Attachments(Handle entities) {
        this.entities = entities;
    }

    /** Adds a transaction after the one with the changes, such as a timer or message. */
    public synchronized Attachments followedBy(Draft next) {
        draft().followedBy(next);
        return this;
    }

    /** Sets a label of the transaction with the changes. */
    public synchronized Attachments label(String name, String text) {
        draft().label(name, text);
        return this;
    }

    /** Adds a {@linkplain Draft#tag tag} to the transaction with the changes. */
    public synchronized Attachments tag(PartitionLocalLock lock) {
        draft().tag(lock);
        return this;
    }

    /**
     * Adds a condition: the call throws {@link ConflictException} if a transaction after the mark matches. All
     * conditions, and the locks of the attached transactions, are checked against the oldest such mark.
     */
    public synchronized Attachments unless(Match match, long mark) {
        draft().unless(match).atMost(mark);
        return this;
    }

    /**
     * Names the request, so that it is committed at most once. If the name is already in the log, the call throws
     * {@link RepeatedException} even if the decision declines or throws, so call this first. A {@link NamedRequest}
     * does the same, and can also have a fingerprint and store an answer.
     */
    public synchronized Attachments once(String request) {
        requireRunning();
        entities.ask("once", request);
        return this;
    }

    /** Whether the decision has added nothing but request names. */
    synchronized boolean isEmpty() {
        return draft == null;
    }

    /** Passes everything but the request names to the native library. */
    synchronized void send() {
        if (draft != null) {
            entities.ask(draft.toAttachments());
        }
    }

    synchronized void end() {
        hasEnded = true;
    }

    private Draft draft() {
        requireRunning();
        draft = draft == null ? new Draft(new byte[0]) : draft;
        return draft;
    }

    synchronized void requireRunning() {
        if (hasEnded) {
            throw new IllegalStateException("this decision has returned, so the call would have no effect");
        }
    }
}

package waltz.client;

import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;

/** A committed transaction, or one that is being {@linkplain JdbcOptions#trials tried}. */
public final class Transaction {
    /** Identifies the attempt that appended this transaction. */
    public final ReqId reqId;
    /** The transaction's position in its partition, counted from 0. */
    public final long transactionId;

    private final int header;
    private final long computedAt;
    private final long micros;
    private final String event;
    private final EventKind eventKind;
    /** Names and texts, in turns. */
    private final List<?> labels;
    /** Kinds and hashes, in turns. */
    private final List<?> locks;
    private final List<?> tags;
    private final boolean groupContinues;
    private final String importId;
    private final Long originalMicros;
    /** Null if it came without. */
    private final byte[] fed;
    private volatile byte[] loaded;
    private Source source;
    /** The thread on which its trace context is active, if any. */
    private Thread tracedOn;
    /** Null unless the transaction is tried. It then supplies the transaction whose commit time to use. */
    private Supplier<Transaction> onRead;

    /** What a transaction needs of the client that has read it. */
    record Source(Handle client, Tracing tracing) {
    }

    Transaction(long transactionId, ReqId reqId, int header, long computedAt, long micros, String event,
        String eventKind, List<?> labels, List<?> locks, List<?> tags, boolean groupContinues, String importId,
        Long originalMicros, byte[] fed) {
        this.transactionId = transactionId;
        this.reqId = reqId;
        this.header = header;
        this.computedAt = computedAt;
        this.micros = micros;
        this.event = event;
        this.eventKind =
            eventKind == null ? EventKind.APPLICATION : EventKind.valueOf(eventKind.toUpperCase(Locale.ROOT));
        this.labels = labels;
        this.locks = locks;
        this.tags = tags;
        this.groupContinues = groupContinues;
        this.importId = importId;
        this.originalMicros = originalMicros;
        this.fed = fed;
    }

    /**
     * Creates a transaction for a unit test of callbacks, as if the draft had been committed now. No cluster is needed,
     * and the draft's conditions are not checked.
     */
    public static Transaction of(int partitionId, long transactionId, Draft draft) {
        long now = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
        Object made = Native.LIBRARY.ask(draft.toTransaction(partitionId, transactionId, now));
        return listOf(made, new Source(null, new SafeTracing(null))).get(0);
    }

    /** The transactions of a reply, before the application sees them. The client loads what they lack. */
    @SuppressWarnings("unchecked")
    static List<Transaction> listOf(Object told, Source source) {
        List<Transaction> transactions = (List<Transaction>) told;
        for (Transaction transaction : transactions) {
            transaction.source = source;
        }
        return transactions;
    }

    /** Returns the partition of the transaction. */
    public int getPartitionId() {
        return reqId.partitionId();
    }

    /** Returns the header, an application-defined 32-bit value. */
    public int getHeader() {
        return header;
    }

    /** Returns the event name, or null if there is none. */
    public String getEvent() {
        return event;
    }

    /** Returns whether this is one of the application's events, or which kind of Waltz's own records it is. */
    public EventKind getEventKind() {
        return eventKind;
    }

    /**
     * Returns whether this is a worker's bookkeeping. Feeds and custom callbacks get these records, and should do
     * nothing with them but advance their mark.
     */
    public boolean isBookkeeping() {
        return eventKind == EventKind.BOOKKEEPING;
    }

    /** Returns the labels: named strings that are stored with the data. */
    public Map<String, String> getLabels() {
        Map<String, String> named = new LinkedHashMap<>();
        for (int index = 0; index < labels.size(); index += 2) {
            named.put((String) labels.get(index), (String) labels.get(index + 1));
        }
        return named;
    }

    /** Returns the transaction's write, read and append locks. */
    public List<Lock> getLocks() {
        List<Lock> named = new ArrayList<>();
        for (int index = 0; index < locks.size(); index += 2) {
            named.add(new Lock((String) locks.get(index), (Long) locks.get(index + 1)));
        }
        return named;
    }

    /** Returns the texts of the locks that were stored as tags, such as {@code order=17}. */
    public List<String> getTags() {
        return tags.stream().map(String.class::cast).toList();
    }

    /** Returns this transaction, or a copy if its {@link #groupContinues} differs. */
    Transaction withGroupContinues(boolean continues) {
        return continues == groupContinues ? this : copy(reqId, continues);
    }

    /** Returns a copy that reports the reads of its guesses. After the commit, it fetches the real values. */
    Transaction tracked(Guesses guesses) {
        AtomicReference<Transaction> real = new AtomicReference<>();
        Supplier<Transaction> values =
            () -> guesses.read() ? this : real.updateAndGet(known -> known == null ? fetch() : known);
        Transaction copy = copy(reqId.tracked(() -> values.get().reqId), groupContinues);
        copy.onRead = values;
        return copy;
    }

    private Transaction fetch() {
        return listOf(source.client.ask("fetch", getPartitionId(), transactionId), source).get(0);
    }

    private Transaction copy(ReqId attempt, boolean continues) {
        Transaction copy = new Transaction(transactionId, attempt, header, computedAt, micros, event, eventKind.name(),
            labels, locks, tags, continues, importId, originalMicros, fed == null ? loaded : fed);
        copy.source = source;
        copy.tracedOn = tracedOn;
        return copy;
    }

    /**
     * Returns whether the next transaction belongs to the same atomic group. In the callbacks for JDBC, members that
     * are not {@linkplain JdbcOptions#events declared} don't count.
     */
    public boolean groupContinues() {
        return groupContinues;
    }

    /** Returns the mark of the state from which the transaction was computed. */
    public long getComputedAt() {
        return computedAt;
    }

    /** Returns the commit time, or null for a transaction that was written by 0.1.0 (01b2313). */
    public Instant getTime() {
        if (onRead != null) {
            return onRead.get().getTime();
        }
        return micros < 0 ? null : Instant.EPOCH.plus(micros, ChronoUnit.MICROS);
    }

    /** Returns the id of the import that appended this transaction, or null if it was not imported. */
    public String getImportId() {
        return importId;
    }

    /** Returns when an imported event originally happened, or null if its row had no time. */
    public Instant getOriginalTime() {
        return originalMicros == null ? null : Instant.EPOCH.plus(originalMicros, ChronoUnit.MICROS);
    }

    /** Returns the data without copying it. With a lazy feed, the first call blocks while the data is fetched. */
    public byte[] getData() {
        if (fed != null) {
            return fed;
        }
        if (loaded == null) {
            loaded = fetch().getData();
        }
        return loaded;
    }

    /** Deserializes and returns the data. */
    public <T> T getTransactionData(Serializer<T> serializer) {
        return serializer.deserialize(getData());
    }

    /**
     * Activates the trace context in which this transaction was appended, until the scope is closed. Feed readers and
     * callbacks that override {@link WaltzClientCallbacks#applySome} should call this for each transaction. It does
     * nothing if the client has no {@link Tracing}, or if this thread has already activated the context.
     */
    public Tracing.Scope activateTrace() {
        return tracedOn == Thread.currentThread() ? SafeTracing.NO_SCOPE : tracedIn(source.tracing.activate(this));
    }

    /** Notes that this thread has activated the transaction's trace context, until the result is closed. */
    Tracing.Scope tracedIn(Tracing.Scope scope) {
        if (scope == SafeTracing.NO_SCOPE) {
            return scope;
        }
        tracedOn = Thread.currentThread();
        return () -> {
            tracedOn = null;
            scope.close();
        };
    }

    @Override
    public String toString() {
        return "transaction " + transactionId + " of partition " + getPartitionId();
    }

    /**
     * A lock of a committed transaction.
     *
     * @param kind "write", "read" or "append"
     * @param hash its {@link PartitionLocalLock#hash}
     */
    public record Lock(String kind, long hash) {
    }
}

package waltz.client;

import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Objects;

/**
 * A transaction that is not in the log yet. Its methods change it, and return it. Several threads may add labels,
 * locks and conditions at once.
 */
public final class Draft {
    private static final int ROOM_BESIDE_DATA = 32;

    private byte[] data;
    private int header;
    private String event;
    private Map<String, String> labels;
    private Collection<PartitionLocalLock> writeLocks;
    private Collection<PartitionLocalLock> readLocks;
    private Collection<PartitionLocalLock> appendLocks;
    private Collection<Match> unless;
    private Long at;

    /** A transaction with this data. */
    public Draft(byte[] data) {
        data(data);
    }

    /** A transaction with a text as its data, in UTF-8. */
    public Draft(String text) {
        this(Serializer.UTF_8.serialize(text));
    }

    /** Sets 32 bits that are the application's own. Readers see them without loading the data. */
    public Draft header(int bits) {
        header = bits;
        return this;
    }

    /** Names what it says, such as "deposited". */
    public Draft event(String name) {
        event = name;
        return this;
    }

    /** Sets a text beside the data, such as the {@code traceparent} of a trace. */
    public synchronized Draft label(String name, String text) {
        labels = labels == null ? new LinkedHashMap<>() : labels;
        labels.put(name, text);
        return this;
    }

    /** Depends on a lock, and changes it. */
    public synchronized Draft writeLock(PartitionLocalLock lock) {
        writeLocks = with(writeLocks, lock);
        return this;
    }

    /** Depends on a lock: there is a conflict if it was changed since the mark. */
    public synchronized Draft readLock(PartitionLocalLock lock) {
        readLocks = with(readLocks, lock);
        return this;
    }

    /** Changes a lock without depending on it. */
    public synchronized Draft appendLock(PartitionLocalLock lock) {
        appendLocks = with(appendLocks, lock);
        return this;
    }

    /** Conflicts with every transaction since the mark that matches. */
    public synchronized Draft unless(Match match) {
        unless = with(unless, match);
        return this;
    }

    /**
     * Names the mark of the state that it was computed from, replacing an earlier one. By default that is what the
     * client has applied. A decision that reads several states calls {@link TransactionBuilder#computedAt} for each.
     */
    public Draft at(long mark) {
        at = mark;
        return this;
    }

    void data(byte[] bytes) {
        data = Objects.requireNonNull(bytes, "the data of a transaction");
    }

    void addWriteLocks(Collection<PartitionLocalLock> locks) {
        writeLocks = union(writeLocks, locks);
    }

    void addReadLocks(Collection<PartitionLocalLock> locks) {
        readLocks = union(readLocks, locks);
    }

    void addAppendLocks(Collection<PartitionLocalLock> locks) {
        appendLocks = union(appendLocks, locks);
    }

    /** Keeps the older of its mark and this one. */
    void atMost(long mark) {
        at = at == null ? mark : Math.min(at, mark);
    }

    /** Adds another draft's locks and conditions, and keeps the older mark. */
    void addGuardsOf(Draft other) {
        synchronized (other) {
            addWriteLocks(other.writeLocks);
            addReadLocks(other.readLocks);
            addAppendLocks(other.appendLocks);
            unless = union(unless, other.unless);
        }
        if (other.at != null) {
            atMost(other.at);
        }
    }

    /** Takes over another draft's data, header, event and labels. */
    void copyContentOf(Draft other) {
        data = other.data;
        header = other.header;
        event = other.event;
        labels = other.labels;
    }

    Request toAppend(int partition, Patience patience, Map<String, String> trace) {
        Request request = new Request("append", data.length + ROOM_BESIDE_DATA).putNumber(partition).put(at);
        return putInto(request.put(patience.timeout()).put(patience.retries()), trace);
    }

    /** The answer of an execution. */
    Request toAnswer(Map<String, String> trace) {
        return putInto(new Request("append", data.length + ROOM_BESIDE_DATA).put(at), trace);
    }

    /** The call that makes a committed transaction of it, for tests. */
    Request toTransaction(int partition, long transactionId, long micros) {
        return putInto(Request.of("transaction", partition, transactionId, micros, at), Map.of());
    }

    /** The application's labels, with the trace context unless the application has set its own. */
    private Map<String, String> labelsWith(Map<String, String> trace) {
        if (trace.isEmpty() || labels != null && !Collections.disjoint(labels.keySet(), trace.keySet())) {
            return labels;
        }
        Map<String, String> all = new LinkedHashMap<>(labels == null ? Map.of() : labels);
        all.putAll(trace);
        return all;
    }

    private Request putInto(Request request, Map<String, String> trace) {
        request.put(data).putNumber(Integer.toUnsignedLong(header));
        Object[] parts = {event, labelsWith(trace), writeLocks, readLocks, appendLocks, unless};
        // Arguments that are left out at the end are null.
        int count = parts.length;
        while (count > 0 && parts[count - 1] == null) {
            count--;
        }
        for (int index = 0; index < count; index++) {
            request.put(parts[index]);
        }
        return request;
    }

    /** Adds to a set, so that a lock that is named again does not count against the limit of a transaction. */
    private static <T> Collection<T> union(Collection<T> items, Collection<T> added) {
        if (added == null) {
            return items;
        }
        Collection<T> all = items == null ? new LinkedHashSet<>() : items;
        all.addAll(added);
        return all;
    }

    private static <T> Collection<T> with(Collection<T> items, T item) {
        Collection<T> more = items == null ? new ArrayList<>() : items;
        more.add(Objects.requireNonNull(item));
        return more;
    }
}

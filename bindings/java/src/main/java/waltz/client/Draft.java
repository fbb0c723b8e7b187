package waltz.client;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/**
 * A transaction to be appended. The methods modify this draft and return it for chaining. Several threads may add
 * labels, locks and conditions concurrently.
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
    private Collection<PartitionLocalLock> tags;
    private Collection<Draft> following;
    private Long at;

    /** Creates a draft with the given data. */
    public Draft(byte[] data) {
        data(data);
    }

    /** Creates a draft whose data is the UTF-8 encoding of a string. */
    public Draft(String text) {
        this(Serializer.UTF_8.serialize(text));
    }

    /** Sets the header, an application-defined 32-bit value. Readers see it without loading the data. */
    public Draft header(int bits) {
        header = bits;
        return this;
    }

    /** Sets the event name, such as "deposited". Queries can filter by it. */
    public Draft event(String name) {
        event = name;
        return this;
    }

    /** Sets a label: a named string that is stored with the data, such as a {@code traceparent}. */
    public synchronized Draft label(String name, String text) {
        labels = labels == null ? new LinkedHashMap<>() : labels;
        labels.put(name, text);
        return this;
    }

    /** Adds a write lock. The append conflicts if the lock changed after the mark, and otherwise changes it. */
    public synchronized Draft writeLock(PartitionLocalLock lock) {
        writeLocks = with(writeLocks, lock);
        return this;
    }

    /** Adds a read lock. The append conflicts if the lock changed after the mark, and does not change it. */
    public synchronized Draft readLock(PartitionLocalLock lock) {
        readLocks = with(readLocks, lock);
        return this;
    }

    /** Adds an append lock. The append changes the lock, but does not check it for conflicts. */
    public synchronized Draft appendLock(PartitionLocalLock lock) {
        appendLocks = with(appendLocks, lock);
        return this;
    }

    /**
     * Stores the text of a lock, for readers to see. A tag that is none of the draft's other locks is an append lock.
     * Tags can never be erased, so keep personal data out of them.
     */
    public synchronized Draft tag(PartitionLocalLock lock) {
        tags = with(tags, lock);
        return this;
    }

    /**
     * Adds a transaction to this draft's atomic group. All members get consecutive ids, or none is appended, and the
     * append returns the id of the last one. Their locks and conditions are checked against the oldest of their marks.
     * Together they have to fit the limit of one record.
     */
    public synchronized Draft followedBy(Draft next) {
        if (next == this || next.followers().contains(this)) {
            throw new IllegalArgumentException("a draft cannot follow itself; create a draft for each transaction");
        }
        following = with(following, next);
        return this;
    }

    /** Adds a condition: the append conflicts if any transaction after the mark matches. */
    public synchronized Draft unless(Match match) {
        unless = with(unless, match);
        return this;
    }

    /**
     * Sets the mark of the state from which the transaction was computed, replacing any earlier value. A plain
     * append with a write or read lock is refused without it. A decision that reads several states calls
     * {@link TransactionBuilder#computedAt} for each.
     */
    public Draft at(long mark) {
        at = mark;
        return this;
    }

    /** Its own transaction and then the others of its group, each as a draft without followers. */
    List<Draft> members() {
        List<Draft> members = new ArrayList<>(List.of(copy()));
        followers().forEach(member -> members.add(member.copy()));
        members.forEach(member -> member.following = null);
        return members;
    }

    private Draft copy() {
        Draft copy = new Draft(data);
        copy.addGuardsOf(this);
        copy.copyContentOf(this);
        return copy;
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
            tags = union(tags, other.tags);
        }
        Long mark = other.oldestMark();
        if (mark != null) {
            atMost(mark);
        }
    }

    /** Takes over another draft's data, header, event, labels and group. */
    void copyContentOf(Draft other) {
        data = other.data;
        header = other.header;
        event = other.event;
        labels = other.labels;
        following = other.following;
    }

    Request toAppend(int partition, CallLimits limits, Map<String, String> trace) {
        return toAppend(new Request("append", data.length + ROOM_BESIDE_DATA), partition, limits, trace);
    }

    Request toAppend(Request request, int partition, CallLimits limits, Map<String, String> trace) {
        request.putNumber(partition).put(oldestMark());
        return putInto(request.put(limits.timeout()).put(limits.retries()), trace);
    }

    /** The answer of an execution. */
    Request toAnswer(Map<String, String> trace) {
        return putInto(new Request("append", data.length + ROOM_BESIDE_DATA).put(at), trace);
    }

    /** The call that attaches its labels, locks, conditions and followers to a decision on entities. */
    Request toAttachments() {
        return putInto(Request.of("attach").put(oldestMark()), Map.of());
    }

    /** The call that makes a committed transaction of it, for tests. */
    Request toTransaction(int partition, long transactionId, long micros) {
        return putInto(Request.of("transaction", partition, transactionId, micros, at), Map.of());
    }

    /** Adds its fields and its followers to a row of an import, which gets no trace context. */
    void addFieldsTo(List<Object> row) {
        row.addAll(fields(Map.of()));
        row.add(followers().stream().map(member -> member.fields(Map.of())).toList());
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

    /** The other members of its group, in order. */
    private List<Draft> followers() {
        if (following == null) {
            return List.of();
        }
        List<Draft> all = new ArrayList<>();
        for (Draft next : following) {
            all.add(next);
            all.addAll(next.followers());
        }
        return all;
    }

    private Long oldestMark() {
        Long oldest = at;
        for (Draft member : followers()) {
            if (member.at != null && (oldest == null || member.at < oldest)) {
                oldest = member.at;
            }
        }
        return oldest;
    }

    private List<Object> fields(Map<String, String> trace) {
        return Arrays.asList(data, Integer.toUnsignedLong(header), event, labelsWith(trace), writeLocks, readLocks,
            appendLocks, unless, tags);
    }

    private Request putInto(Request request, Map<String, String> trace) {
        request.put(data).putNumber(Integer.toUnsignedLong(header));
        Object[] parts = {event, labelsWith(trace), writeLocks, readLocks, appendLocks, unless, tags,
            following == null ? null : followers().stream().map(member -> member.fields(trace)).toList()};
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

package waltz.client;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/** A transaction that is not in the log yet. Its methods change it, and return it. */
public final class Draft {
    private static final int ROOM_BESIDE_DATA = 32;

    private byte[] data;
    private int header;
    private String event;
    private Map<String, String> labels;
    private List<PartitionLocalLock> writeLocks;
    private List<PartitionLocalLock> readLocks;
    private List<PartitionLocalLock> appendLocks;
    private List<Match> unless;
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
    public Draft label(String name, String text) {
        labels = labels == null ? new LinkedHashMap<>() : labels;
        labels.put(name, text);
        return this;
    }

    /** Depends on a lock, and changes it. */
    public Draft writeLock(PartitionLocalLock lock) {
        writeLocks = with(writeLocks, lock);
        return this;
    }

    /** Depends on a lock: there is a conflict if it was changed since the mark. */
    public Draft readLock(PartitionLocalLock lock) {
        readLocks = with(readLocks, lock);
        return this;
    }

    /** Changes a lock without depending on it. */
    public Draft appendLock(PartitionLocalLock lock) {
        appendLocks = with(appendLocks, lock);
        return this;
    }

    /** Conflicts with every transaction since the mark that matches. */
    public Draft unless(Match match) {
        unless = with(unless, match);
        return this;
    }

    /** Names the mark of the state that it was computed from. By default that is what the client has applied. */
    public Draft at(long mark) {
        at = mark;
        return this;
    }

    void data(byte[] bytes) {
        data = Objects.requireNonNull(bytes, "the data of a transaction");
    }

    void writeLocks(List<PartitionLocalLock> locks) {
        writeLocks = copyOf(locks);
    }

    void readLocks(List<PartitionLocalLock> locks) {
        readLocks = copyOf(locks);
    }

    void appendLocks(List<PartitionLocalLock> locks) {
        appendLocks = copyOf(locks);
    }

    Request toAppend(int partition, Patience patience) {
        Request request = new Request("append", data.length + ROOM_BESIDE_DATA).putNumber(partition).put(at);
        return putInto(request.put(patience.timeout()).put(patience.retries()));
    }

    /** The answer of a context that has read nothing older than a mark. */
    Request toAnswer(long readAt) {
        Request request = new Request("append", data.length + ROOM_BESIDE_DATA);
        return putInto(request.putNumber(at == null ? readAt : Math.min(at, readAt)));
    }

    private Request putInto(Request request) {
        request.put(data).putNumber(Integer.toUnsignedLong(header));
        Object[] parts = {event, labels, writeLocks, readLocks, appendLocks, unless};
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

    private static <T> List<T> copyOf(List<T> items) {
        return items == null ? null : new ArrayList<>(items);
    }

    private static <T> List<T> with(List<T> items, T item) {
        List<T> more = items == null ? new ArrayList<>() : items;
        more.add(Objects.requireNonNull(item));
        return more;
    }
}

package waltz.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.NoSuchElementException;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.TimeoutException;

/**
 * A subscription to committed transactions, ordered within each partition. Only one thread may read a feed, but any
 * thread may close it.
 */
public final class Feed implements Iterable<Transaction>, AutoCloseable {
    private final Request next = Request.of("next");
    private final Handle feed;
    private final Transaction.Source source;
    /** Its client's feeds. */
    private final Set<Feed> open;
    private List<Transaction> ready = List.of();
    private int taken;
    /** What the native part had given when it ended. */
    private volatile Map<Integer, Position> endedAt;
    private volatile boolean isClosed;

    Feed(Handle feed, Transaction.Source source, Set<Feed> open) {
        this.feed = feed;
        this.source = source;
        this.open = open;
    }

    /** Returns an iterator that continues at the feed's current position. Its {@code hasNext} blocks. */
    @Override
    public Iterator<Transaction> iterator() {
        return new Iterator<>() {
            @Override
            public boolean hasNext() {
                return fill(null);
            }

            @Override
            public Transaction next() {
                if (taken == ready.size() && !hasNext()) {
                    throw new NoSuchElementException("the feed has ended");
                }
                return ready.get(taken++);
            }
        };
    }

    /**
     * Waits for transactions and returns all that are ready. Returns an empty list on timeout, and null once the feed
     * has ended.
     */
    public List<Transaction> poll(Duration timeout) {
        if (!fill(timeout)) {
            return null;
        }
        List<Transaction> all = new ArrayList<>(ready.subList(taken, ready.size()));
        taken = ready.size();
        return all;
    }

    /** Returns the position up to which each partition was delivered. A new feed can resume after these. */
    public synchronized Map<Integer, Position> positions() {
        Map<Integer, Position> positions =
            endedAt == null ? Position.byPartition(feed.ask("positions")) : new TreeMap<>(endedAt);
        for (int index = ready.size() - 1; index >= taken; index--) {
            long mark = ready.get(index).transactionId - 1;
            positions.compute(ready.get(index).getPartitionId(), (one, given) -> new Position(mark, given.log()));
        }
        return positions;
    }

    /** Closes the feed, and wakes a thread that is waiting for it. */
    @Override
    public void close() {
        isClosed = true;
        release();
    }

    synchronized void release() {
        if (endedAt == null) {
            feed.ask("close");
            endedAt = Position.byPartition(feed.ask("positions"));
            feed.release();
            open.remove(this);
        }
    }

    /** False once it has ended. */
    private boolean fill(Duration timeout) {
        if (isClosed || taken < ready.size()) {
            return !isClosed;
        }
        try {
            Object told = feed.askWithin(timeout, next);
            if (told == null) {
                return endedAt == null ? end() : afterClient();
            }
            ready = Transaction.listOf(told, source);
            taken = 0;
            return true;
        } catch (TimeoutException nothing) {
            return true;
        } catch (ClientClosedException closed) {
            return afterClient();
        }
    }

    private boolean end() {
        close();
        return false;
    }

    /** A feed that its client has ended is not mistaken for one that was read to its end. */
    private boolean afterClient() {
        if (!isClosed) {
            throw new ClientClosedException("the client was closed");
        }
        return false;
    }
}

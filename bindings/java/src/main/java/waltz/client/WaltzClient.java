package waltz.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.OptionalLong;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/**
 * A client of a cluster. Any number of platform or virtual threads may share it.
 *
 * <p>Its futures are completed on its own threads. Code that is chained to a future should not block there: use
 * {@code thenCompose} or {@code thenApplyAsync}. A wait that could never end, because the waiting thread has to
 * complete the future or apply the transaction itself, throws {@link IllegalStateException}.
 *
 * <p>Cancelling a future withdraws the call, but a transaction that was sent already may be committed all the same.
 * To learn the outcome, give the call a {@link Patience}, which fails it with {@link InDoubtException}.
 */
public class WaltzClient implements AutoCloseable {
    private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(10);

    private final Threads threads;
    private final Set<Feed> feeds = ConcurrentHashMap.newKeySet();
    private final String clusterName;
    private final Handle client;
    private final Tracing tracing;
    private final Transaction.Source source;
    private final Deadlocks deadlocks;
    private final Completions appends;
    private final Submissions submissions;
    private final Decisions decisions;
    private final Contexts contexts;
    private final int id;
    /** Not a monitor: before Java 24, a virtual thread that waits in a monitor occupies its carrier thread. */
    private final Lock choosing = new ReentrantLock();
    /** The mounted partitions; null: all of them. */
    private volatile Set<Integer> chosen;
    private Thread closing;
    /** The last replies of the native client to "health" and "metrics", kept when it is released. */
    private volatile Map<String, Object> lastReplies;

    /** Connects a client without callbacks, which only appends and reads feeds. */
    public WaltzClient(WaltzClientConfig config) {
        this(null, config);
    }

    /** Connects, and gives every committed transaction to the callbacks from now on. */
    public WaltzClient(WaltzClientCallbacks callbacks, WaltzClientConfig config) {
        int appliers =
            config.count(WaltzClientConfig.NUM_CONSUMER_THREADS, WaltzClientConfig.DEFAULT_NUM_CONSUMER_THREADS);
        int deciders = config.count(
            WaltzClientConfig.NUM_TRANSACTION_RETRY_THREADS, WaltzClientConfig.DEFAULT_NUM_TRANSACTION_RETRY_THREADS);
        int room = config.count(
            WaltzClientConfig.MAX_CONCURRENT_TRANSACTIONS, WaltzClientConfig.DEFAULT_MAX_CONCURRENT_TRANSACTIONS);
        Map<String, String> settings = config.settings();
        boolean lazy = config.truth(WaltzClientConfig.LAZY, false);
        threads = new Threads(callbacks == null ? getClass() : callbacks.getClass());
        Threads.Pool executions = threads.pool("waltz-decisions", deciders);
        Threads.Pool results = threads.pool("waltz-results", deciders);
        List<Lane> lanes = Stream.generate(() -> new Lane(threads.pool("waltz-callbacks", 1))).limit(appliers).toList();
        deadlocks = new Deadlocks(callbacks == null ? List.of() : lanes, executions, results);
        tracing = config.tracing();
        client = (Handle) config.opener().ask("open", settings, callbacks != null, lazy);
        source = new Transaction.Source(client, tracing);
        appends = new Completions(client, deadlocks);
        submissions = new Submissions(client, executions, results, deadlocks, tracing);
        decisions = new Decisions(submissions);
        contexts = new Contexts(submissions, room);
        threads.loop("waltz-tasks", new Tasks(source, callbacks, contexts, lanes));
        threads.loop("waltz-futures", appends);
        threads.loop("waltz-submissions", submissions.steps);
        try {
            client.ask("connect");
            id = (int) client.askNumber("id");
            clusterName = settings.getOrDefault("cluster", (String) client.ask("cluster"));
            chosen = client.ask("chosen") instanceof List<?> only
                ? only.stream().map(one -> ((Long) one).intValue()).collect(Collectors.toSet()) : null;
        } catch (RuntimeException error) {
            end(Duration.ZERO);
            throw error;
        }
    }

    /** The partition of a key. All languages and releases agree on it. */
    public static int partitionOf(byte[] key, int numPartitions) {
        return (int) Native.LIBRARY.askNumber("partition_of", key, numPartitions);
    }

    /** The partition of a text's UTF-8. */
    public static int partitionOf(String key, int numPartitions) {
        return partitionOf(Serializer.UTF_8.serialize(key), numPartitions);
    }

    /** The partition of a UUID's canonical text. */
    public static int partitionOf(UUID key, int numPartitions) {
        return partitionOf(key.toString(), numPartitions);
    }

    /**
     * Executes a context on this thread, and again on the client's after each conflict. What the first execution
     * throws is thrown here, too. Called by a callback, it leaves all executions to the client's threads. The contexts
     * that one thread submits to a partition are appended in that order, unless they have to be executed again.
     */
    public void submit(TransactionContext context) {
        contexts.submit(context);
    }

    /**
     * Executes a decision on the client's threads until its transaction is committed, or it declines. The future is
     * completed once the transaction is applied, or else says {@link Decided#committedButNotApplied}. Decisions run
     * concurrently, and are appended in any order.
     */
    public <T> CompletableFuture<Decided<T>> submit(int partitionId, Decision<T> decision) {
        return submit(partitionId, Patience.DEFAULT, decision);
    }

    /**
     * The same, with a deadline or a bound on executions. The future fails at the deadline even if the decision is
     * blocked. That execution is not interrupted, and its transaction is never appended.
     */
    public <T> CompletableFuture<Decided<T>> submit(int partitionId, Patience patience, Decision<T> decision) {
        return decisions.submit(partitionId, patience, decision);
    }

    /**
     * Like {@link #submit(int, Decision)}, but runs every execution on this thread, with its thread locals, and waits
     * for the result. A checked exception of the decision is the cause of a {@link WaltzClientRuntimeException}. An
     * interrupt withdraws the decision, and causes an {@link InDoubtException} if its transaction may have been sent.
     */
    public <T> Decided<T> submitAndWait(int partitionId, Decision<T> decision) {
        return submitAndWait(partitionId, Patience.DEFAULT, decision);
    }

    /**
     * The same, with a deadline or a bound on executions. If the decision returns after the deadline, nothing is
     * appended and this throws {@link ClientTimeoutException}.
     */
    public <T> Decided<T> submitAndWait(int partitionId, Patience patience, Decision<T> decision) {
        return decisions.submitAndWait(partitionId, patience, decision);
    }

    /** Appends one transaction, once, and tells its id. Those of a partition are sent in the order of the calls. */
    public CompletableFuture<Long> append(int partitionId, Draft draft) {
        return append(partitionId, Patience.DEFAULT, draft);
    }

    /**
     * The same, with a deadline for the commit, or with further tries for a transaction that got lost with its server.
     * After the commit, the future still waits until the callbacks have tried to apply the transaction.
     */
    public CompletableFuture<Long> append(int partitionId, Patience patience, Draft draft) {
        deadlocks.checkAppend(partitionId);
        return appends.start(client, draft.toAppend(partitionId, patience, tracing.capture()), partitionId);
    }

    /** What became of {@link InDoubtException#attempt}, for certain: the id of its transaction, or none. */
    public OptionalLong outcomeOf(String attempt) {
        return Reply.optional(client.ask("outcome_of", attempt));
    }

    /**
     * Waits until all earlier calls are decided, and all that is committed by then is applied.
     *
     * @throws IllegalStateException in a decision or callback that the flush would have to wait for
     */
    public void flushTransactions() {
        if (submissions.running.get() != null) {
            throw new IllegalStateException(
                "flushTransactions() in a decision would wait for that decision to return; flush before submitting");
        }
        deadlocks.checkFlush();
        client.askChecking(Request.of("flush"), deadlocks::checkFlush);
    }

    /**
     * Waits until this client has applied a transaction, which any client may have appended. A read of the
     * application's state then sees the transaction's effects.
     *
     * @param timeout null stands for the setting {@code client.request_timeout}
     * @throws ClientTimeoutException if the transaction is not applied in time
     * @throws NotFoundException if this client does not mount the partition
     * @throws IllegalStateException in a callback whose thread would have to apply the transaction
     */
    public void awaitApplied(int partitionId, long transactionId, Duration timeout) {
        client.askChecking(Request.of("wait_until_applied", partitionId, transactionId, timeout), () -> {
            if (getApplied(partitionId).orElse(-1) < transactionId) {
                deadlocks.checkApplied(partitionId);
            }
        });
    }

    /** The state of the connections and partitions. It never blocks, and reports a closed client as unhealthy. */
    public ClientHealth getHealth() {
        return ClientHealth.parse(askEvenIfClosed("health"));
    }

    /** A snapshot of this client's metrics, sorted by name. It never blocks, and also works after {@link #close}. */
    public List<Metric> getMetrics() {
        return Metric.parseAll(askEvenIfClosed("metrics"));
    }

    /** Whether an append or context has not ended. */
    public boolean hasPendingTransactions() {
        return client.askNumber("pending") > 0;
    }

    /** Opens a feed, which lives until it or the client is closed. */
    public Feed feed(FeedOptions options) {
        Feed feed = new Feed((Handle) client.ask(options.toRequest()), source, feeds);
        feeds.add(feed);
        return feed;
    }

    /** Looks up what matches one of the alternatives, after a mark. {@link Draft#unless} goes on from there. */
    public History history(int partitionId, long after, Match... query) {
        List<?> found = (List<?>) client.ask("history", partitionId, List.of(query), after);
        return new History(Transaction.listOf(found.get(0), source), (Long) found.get(1));
    }

    /** Loads one committed transaction. */
    public Transaction fetch(int partitionId, long transactionId) {
        return Transaction.listOf(client.ask("fetch", partitionId, transactionId), source).get(0);
    }

    /** The id of a partition's last committed transaction, or -1. */
    public long getHighWaterMark(int partitionId) {
        return client.askNumber("end_of", partitionId);
    }

    /** The mark of what this client has applied of a partition; none until that is mounted. */
    public OptionalLong getApplied(int partitionId) {
        return Reply.optional(client.ask("applied", partitionId));
    }

    /** The partitions whose next transaction is not applied, and why. {@link #getHealth} tells more. */
    public Map<Integer, String> getStandstills() {
        Map<Integer, String> standstills = new TreeMap<>();
        for (Object told : (List<?>) client.ask("standstills")) {
            standstills.put(((Long) ((List<?>) told).get(0)).intValue(), (String) ((List<?>) told).get(1));
        }
        return standstills;
    }

    /** How many partitions the log has. */
    public int getNumPartitions() {
        return (int) client.askNumber("partitions");
    }

    /** Mounts these partitions from now on, and no others. They take appends as soon as this returns. */
    public void setPartitions(Set<Integer> partitionIds) {
        Set<Integer> wanted = Set.copyOf(partitionIds);
        choosing.lock();
        try {
            // A call that is withdrawn may take effect all the same, and getPartitions would not know.
            client.askUninterruptibly(Request.of("set_partitions", wanted));
            chosen = wanted;
        } finally {
            choosing.unlock();
        }
    }

    /** The partitions that it mounts. */
    public Set<Integer> getPartitions() {
        Set<Integer> only = chosen;
        return new TreeSet<>(only == null ? IntStream.range(0, getNumPartitions()).boxed().toList() : only);
    }

    /** How far the cluster remembers a consumer to be. A feed can begin after this. */
    public Map<Integer, Position> getConsumerPositions(String consumer) {
        return Position.byPartition(client.ask("consumer_positions", consumer));
    }

    /** Registers a consumer, or notes how far it is: what follows is not trimmed. Do so now and then. */
    public void advanceConsumer(String consumer, Map<Integer, Position> positions) {
        positions.forEach((partition, at) -> client.ask("advance_consumer", consumer, partition, at.mark(), at.log()));
    }

    /** Keeps nothing for a consumer any more. */
    public void removeConsumer(String consumer) {
        getConsumerPositions(consumer).keySet().forEach(one -> client.ask("remove_consumer", consumer, one));
    }

    /** What the {@link ReqId} of its transactions says. Each client draws its own. */
    public int clientId() {
        return id;
    }

    /** The setting {@code client.cluster}. Without it, the cluster's key: nodes don't tell their cluster's name. */
    public String clusterName() {
        return clusterName;
    }

    /** Calls {@link #close(Duration)} with a timeout of 10 seconds. */
    @Override
    public void close() {
        end(CLOSE_TIMEOUT);
    }

    /**
     * Waits for the appends and submissions that are in flight, and then ends the client with its feeds and threads.
     * Calls that outlast the timeout fail, in doubt if they were sent, and a warning is logged. Callbacks and decisions
     * that are running are awaited without a limit. On a thread of a client, or after an interrupt, this returns at
     * once and the client closes in the background.
     */
    public void close(Duration timeout) {
        end(Objects.requireNonNull(timeout, "the timeout"));
    }

    private Object askEvenIfClosed(String call) {
        try {
            return client.ask(call);
        } catch (ClientClosedException released) {
            return lastReplies.get(call);
        }
    }

    private void end(Duration timeout) {
        // A decision that closes its client cannot end before this returns.
        Submission caller = submissions.running.get();
        List<CompletableFuture<?>> inFlight = new ArrayList<>(appends.pending());
        submissions.pending.stream().filter(one -> one != caller).forEach(one -> inFlight.add(one.ended()));
        Thread closer;
        synchronized (threads) {
            if (closing == null) {
                closing = threads.beside("waltz-close", () -> {
                    drain(inFlight, timeout);
                    release();
                });
            }
            closer = closing;
        }
        try {
            if (!Threads.isOwn()) {
                closer.join();
            }
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
        }
    }

    private void drain(List<CompletableFuture<?>> inFlight, Duration timeout) {
        CountDownLatch ended = new CountDownLatch(inFlight.size());
        inFlight.forEach(call -> call.whenComplete((result, error) -> ended.countDown()));
        try {
            ended.await(Request.micros(timeout), TimeUnit.MICROSECONDS);
        } catch (InterruptedException interrupt) {
            Threads.LOG.log(System.Logger.Level.DEBUG, "close was interrupted, and waits no longer", interrupt);
        }
        int left = appends.pending().size() + submissions.pending.size();
        if (left > 0) {
            Threads.tell(() -> Threads.LOG.log(System.Logger.Level.WARNING, "the client closes with " + left
                + " appends or submissions in flight, which may not be committed; their futures have the outcome"));
        }
    }

    private void release() {
        client.askUninterruptibly(Request.of("close"));
        lastReplies = Map.of("health", client.ask("health"), "metrics", client.ask("metrics"));
        appends.close();
        submissions.steps.close();
        try {
            threads.end();
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
        }
        feeds.forEach(Feed::release);
        appends.release();
        submissions.steps.release();
        client.release();
    }
}

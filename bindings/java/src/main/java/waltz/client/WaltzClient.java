package waltz.client;

import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.OptionalLong;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/**
 * A client of a cluster. Any number of threads may share it.
 *
 * <p>Its futures are completed on its own threads. What follows a future there must not wait for another one: take
 * {@code thenApplyAsync} for that. Cancelling a future withdraws the call, but a transaction that was sent already
 * may be committed all the same. A {@link Patience} tells so, by {@link InDoubtException}.
 */
public class WaltzClient implements AutoCloseable {
    private final Threads threads = new Threads();
    private final Set<Feed> feeds = ConcurrentHashMap.newKeySet();
    private final String clusterName;
    private final Handle client;
    private final Completions completions;
    private final Submission.Maker submissions;
    private final Contexts contexts;
    private final int id;
    /** The mounted partitions; null: all of them. */
    private volatile Set<Integer> chosen;
    private Thread closing;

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
        client = (Handle) config.opener().ask("open", settings, callbacks != null, lazy);
        completions = new Completions(client);
        submissions = new Submission.Maker(client, completions, threads.pool("waltz-decisions", deciders));
        contexts = new Contexts(submissions, room);
        threads.loop("waltz-tasks", new Tasks(client, callbacks, contexts, threads, appliers));
        threads.loop("waltz-futures", completions);
        try {
            client.ask("connect");
            id = (int) client.askNumber("id");
            clusterName = settings.getOrDefault("cluster", (String) client.ask("cluster"));
            chosen = client.ask("chosen") instanceof List<?> only
                ? only.stream().map(one -> ((Long) one).intValue()).collect(Collectors.toSet()) : null;
        } catch (RuntimeException error) {
            end();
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

    /**
     * Executes a context on this thread, and again on the client's after each conflict. What the first execution
     * throws is thrown here, too. Called by a callback, it leaves all executions to the client's threads.
     */
    public void submit(TransactionContext context) {
        contexts.submit(context);
    }

    /** Executes a decision on the client's threads until its transaction is committed and applied, or it declines. */
    public <T> CompletableFuture<Decided<T>> submit(int partitionId, Decision<T> decision) {
        return submit(partitionId, Patience.DEFAULT, decision);
    }

    /** The same, with a deadline or a bound on executions. */
    public <T> CompletableFuture<Decided<T>> submit(int partitionId, Patience patience, Decision<T> decision) {
        AtomicReference<T> value = new AtomicReference<>();
        CompletableFuture<Decided<T>> decided = new CompletableFuture<>();
        Submission submission;
        try {
            submission = submissions.submit(partitionId, patience, null, execution -> {
                value.set(decision.decide(execution));
                return execution.hasDraft();
            });
        } catch (WaltzClientRuntimeException | IllegalArgumentException error) {
            return CompletableFuture.failedFuture(error);
        }
        submission.ended().whenComplete((transactionId, error) -> {
            if (error == null) {
                OptionalLong committed = transactionId == null ? OptionalLong.empty() : OptionalLong.of(transactionId);
                decided.complete(new Decided<>(value.get(), committed));
            } else {
                decided.completeExceptionally(error);
            }
        });
        decided.whenComplete((ignored, error) -> {
            if (!submission.ended().isDone()) {
                submission.cancel();
            }
        });
        submission.goOn();
        return decided;
    }

    /** Appends one transaction, once, and tells its id. Those of a partition are sent in the order of the calls. */
    public CompletableFuture<Long> append(int partitionId, Draft draft) {
        return append(partitionId, Patience.DEFAULT, draft);
    }

    /** The same, with a deadline, or with further tries for a transaction that got lost with its server. */
    public CompletableFuture<Long> append(int partitionId, Patience patience, Draft draft) {
        return completions.start(client, draft.toAppend(partitionId, patience));
    }

    /** What became of {@link InDoubtException#attempt}, for certain: the id of its transaction, or none. */
    public OptionalLong outcomeOf(String attempt) {
        return client.ask("outcome_of", attempt) instanceof Long found ? OptionalLong.of(found) : OptionalLong.empty();
    }

    /** Waits until all earlier calls are decided, and all that is committed by then is applied. */
    public void flushTransactions() {
        client.ask("flush");
    }

    /** Whether an append or context has not ended. */
    public boolean hasPendingTransactions() {
        return client.askNumber("pending") > 0;
    }

    /** Opens a feed, which lives until it or the client is closed. */
    public Feed feed(FeedOptions options) {
        Feed feed = new Feed((Handle) client.ask(options.toRequest()), client, feeds);
        feeds.add(feed);
        return feed;
    }

    /** Looks up what matches one of the alternatives, after a mark. {@link Draft#unless} goes on from there. */
    public History history(int partitionId, long after, Match... query) {
        List<?> found = (List<?>) client.ask("history", partitionId, List.of(query), after);
        return new History(Transaction.listOf(found.get(0), client), (Long) found.get(1));
    }

    /** Loads one committed transaction. */
    public Transaction fetch(int partitionId, long transactionId) {
        return Transaction.listOf(client.ask("fetch", partitionId, transactionId), client).get(0);
    }

    /** The id of a partition's last committed transaction, or -1. */
    public long getHighWaterMark(int partitionId) {
        return client.askNumber("end_of", partitionId);
    }

    /** The mark of what this client has applied of a partition; none until that is mounted. */
    public OptionalLong getApplied(int partitionId) {
        return client.ask("applied", partitionId) instanceof Long mark ? OptionalLong.of(mark) : OptionalLong.empty();
    }

    /** The partitions whose next transaction is not applied, and why. For health checks. */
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

    /** Mounts these partitions from now on, and no others. */
    public void setPartitions(Set<Integer> partitionIds) {
        Set<Integer> wanted = Set.copyOf(partitionIds);
        synchronized (contexts) {
            client.ask("set_partitions", wanted);
            chosen = wanted;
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

    /**
     * Ends the client with its feeds and threads, and waits for callbacks that run, unless one of them calls this.
     * What was sent ends in doubt: {@link #flushTransactions} first.
     */
    @Override
    public void close() {
        end();
    }

    private void end() {
        Thread closer;
        synchronized (threads) {
            closing = Objects.requireNonNullElseGet(closing, () -> Threads.beside("waltz-close", this::release));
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

    private void release() {
        client.ask("close");
        completions.close();
        try {
            threads.end();
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
        }
        feeds.forEach(Feed::release);
        completions.release();
        client.release();
    }
}

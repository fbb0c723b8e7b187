package waltz.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Iterator;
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
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/**
 * A client of a Waltz cluster. Any number of platform or virtual threads may share it.
 *
 * <p>Futures are completed on the client's threads. Code that is chained to a future should not block there: use
 * {@code thenCompose} or {@code thenApplyAsync}. A wait that would deadlock, because the waiting thread itself has to
 * complete the future or apply the transaction, throws {@link IllegalStateException}.
 *
 * <p>If you cancel a future, a transaction that was already sent may still commit, and the outcome is not reported.
 * Pass a timeout in {@link CallLimits} instead: the call then fails with an {@link InDoubtException}, which
 * {@link #outcomeOf} can resolve.
 */
public class WaltzClient implements AutoCloseable {
    private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(10);

    private final Threads threads;
    private final Set<Feed> feeds = ConcurrentHashMap.newKeySet();
    private final Set<Worker> workers = ConcurrentHashMap.newKeySet();
    private final String clusterName;
    private final Handle client;
    private final Tracing tracing;
    private final Transaction.Source source;
    private final Deadlocks deadlocks;
    private final Completions appends;
    private final Submissions submissions;
    private final Decisions decisions;
    private final Contexts contexts;
    private final EntityCalls entityCalls;
    /** Null outside of tests. */
    private final TestChecks checks;
    private final int id;
    private final Object choosing = new Object();
    /** The mounted partitions; null: all of them. */
    private volatile Set<Integer> chosen;
    private Thread closing;
    /** The last replies of the native client to "health" and "metrics", kept when it is released. */
    private volatile Map<String, Object> lastReplies;

    /** Connects a client without callbacks, which only appends and reads feeds. */
    public WaltzClient(WaltzClientConfig config) {
        this(null, config);
    }

    /** Connects a client that delivers committed transactions to the callbacks, starting after their marks. */
    public WaltzClient(WaltzClientCallbacks callbacks, WaltzClientConfig config) {
        this(callbacks, config, config.checks(), connection -> connection.ask("connect",
            callbacks instanceof AbstractClientCallbacksForJDBC database ? database.marksTable().attach() : null));
    }

    /** Creates the client of a second copy of the database, which the checks of a test do not observe. */
    WaltzClient(WaltzClientCallbacks callbacks, WaltzClientConfig config, Consumer<Handle> connect) {
        this(callbacks, config, null, connect);
    }

    /** Starts the client's threads, and then lets {@code connect} connect the native client. */
    private WaltzClient(WaltzClientCallbacks callbacks, WaltzClientConfig config, TestChecks checks,
        Consumer<Handle> connect) {
        this.checks = checks;
        AbstractClientCallbacksForJDBC observed = checks == null ? null : checks.attach(callbacks);
        int appliers =
            config.count(WaltzClientConfig.NUM_CONSUMER_THREADS, WaltzClientConfig.DEFAULT_NUM_CONSUMER_THREADS);
        int deciders = config.count(
            WaltzClientConfig.NUM_TRANSACTION_RETRY_THREADS, WaltzClientConfig.DEFAULT_NUM_TRANSACTION_RETRY_THREADS);
        int room = config.count(
            WaltzClientConfig.MAX_CONCURRENT_TRANSACTIONS, WaltzClientConfig.DEFAULT_MAX_CONCURRENT_TRANSACTIONS);
        Map<String, String> settings = config.settings();
        boolean lazy = config.truth(WaltzClientConfig.LAZY, false);
        threads = new Threads(callbacks == null ? getClass() : callbacks.getClass());
        boolean hasTrials =
            callbacks instanceof AbstractClientCallbacksForJDBC database && database.marksTable().hasTrials;
        // A trial runs one decision at a time, and must not wait for a thread that an evicted decision still occupies.
        Threads.Pool executions =
            hasTrials ? threads.growingPool("waltz-decisions") : threads.pool("waltz-decisions", deciders);
        Threads.Pool results = threads.pool("waltz-results", deciders);
        List<Lane> lanes = Stream.generate(() -> new Lane(threads.pool("waltz-callbacks", 1), this::beforeDecrypt))
            .limit(appliers).toList();
        deadlocks = new Deadlocks(callbacks == null ? List.of() : lanes, executions, results);
        tracing = config.tracing();
        List<String> kinds =
            callbacks instanceof AbstractClientCallbacksForJDBC database ? database.readModelKinds() : List.of();
        client = (Handle) config.opener().ask("open", settings, callbacks != null, lazy, kinds);
        source = new Transaction.Source(client, tracing);
        appends = new Completions(client, deadlocks);
        submissions = new Submissions(client, executions, results, deadlocks, tracing, threads.cancellation(), checks);
        decisions = new Decisions(submissions);
        contexts = new Contexts(submissions, room);
        entityCalls = new EntityCalls(client, threads, deadlocks, tracing);
        // Only JDBC callbacks have a stored mark to read. The answer for all others needs no thread.
        Executor markReaders =
            callbacks instanceof AbstractClientCallbacksForJDBC ? threads.pool("waltz-marks", appliers) : Threads::tell;
        threads.loop("waltz-tasks", new Tasks(source, callbacks, contexts, lanes, markReaders));
        threads.loop("waltz-futures", appends);
        threads.loop("waltz-submissions", submissions);
        try {
            connect.accept(client);
            id = (int) client.askNumber("id");
            clusterName = settings.getOrDefault("cluster", (String) client.ask("cluster"));
            chosen = client.ask("chosen") instanceof List<?> only
                ? only.stream().map(one -> ((Long) one).intValue()).collect(Collectors.toSet()) : null;
        } catch (RuntimeException error) {
            end(Duration.ZERO);
            throw error;
        }
        if (checks != null) {
            checks.onConnected(source, observed);
        }
    }

    /** Returns the partition of a key. The mapping is the same in all languages and versions. */
    public static int partitionOf(byte[] key, int numPartitions) {
        return (int) Native.LIBRARY.askNumber("partition_of", key, numPartitions);
    }

    /** Returns the partition of a string's UTF-8 encoding. */
    public static int partitionOf(String key, int numPartitions) {
        return partitionOf(Serializer.UTF_8.serialize(key), numPartitions);
    }

    /** Returns the partition of a UUID's canonical string. */
    public static int partitionOf(UUID key, int numPartitions) {
        return partitionOf(key.toString(), numPartitions);
    }

    /**
     * Executes a context on the calling thread, and again on the client's threads after each conflict. An exception
     * from the first execution is also thrown here. If the caller is a callback, all executions run on the client's
     * threads. The contexts that one thread submits to a partition are appended in that order, unless they have to be
     * executed again.
     */
    public void submit(TransactionContext context) {
        contexts.submit(context);
    }

    /**
     * Executes a decision on the client's threads until its transaction is committed or it declines. The future
     * completes once the transaction is applied, unless the result reports {@link Decided#committedButNotApplied}.
     * Decisions are appended in any order. They run concurrently, except within a partition that has
     * {@linkplain JdbcOptions#trials trials}.
     */
    public <T> CompletableFuture<Decided<T>> submit(int partitionId, Decision<T> decision) {
        return submit(partitionId, CallLimits.DEFAULT, decision);
    }

    /**
     * Like {@link #submit(int, Decision)}, with a timeout or a retry limit. The future fails at the deadline even if
     * the decision is blocked. Its snapshot stops waiting for the database, but other code is not interrupted. Its
     * transaction is never appended.
     */
    public <T> CompletableFuture<Decided<T>> submit(int partitionId, CallLimits limits, Decision<T> decision) {
        return decisions.submit(partitionId, limits, decision);
    }

    /**
     * Like {@link #submit(int, Decision)}, but runs every execution on this thread, with its thread locals, and waits
     * for the result. A checked exception of the decision is the cause of a {@link WaltzClientRuntimeException}. An
     * interrupt withdraws the decision, and causes an {@link InDoubtException} if its transaction may have been sent.
     */
    public <T> Decided<T> submitAndWait(int partitionId, Decision<T> decision) {
        return submitAndWait(partitionId, CallLimits.DEFAULT, decision);
    }

    /**
     * Like {@link #submitAndWait(int, Decision)}, with a timeout or a retry limit. If the decision returns after the
     * deadline, nothing is appended and this method throws {@link ClientTimeoutException}.
     */
    public <T> Decided<T> submitAndWait(int partitionId, CallLimits limits, Decision<T> decision) {
        return decisions.submitAndWait(partitionId, limits, decision);
    }

    /**
     * Appends one transaction without retries. The future completes with the transaction id. Appends to the same
     * partition commit in call order.
     */
    public CompletableFuture<Long> append(int partitionId, Draft draft) {
        return append(partitionId, CallLimits.DEFAULT, draft);
    }

    /**
     * Like {@link #append(int, Draft)}, with a timeout for the commit, or with retries for an append that is lost in a
     * failover. After the commit, the future still waits until the callbacks have tried to apply the transaction.
     */
    public CompletableFuture<Long> append(int partitionId, CallLimits limits, Draft draft) {
        deadlocks.checkAppend(partitionId);
        if (RunningJobs.handled() instanceof Handle job) {
            job.ask("before_append");
        }
        return appends.start(client, draft.toAppend(partitionId, limits, tracing.capture()), partitionId);
    }

    /**
     * Appends a transaction or group at most once per request name, whichever clients send it. After any failure it is
     * safe to call this again with the same name. A log with retention needs an archive or a window for names
     * ({@code waltz admin log names}), or else it refuses the call. After the window, a name may be forgotten.
     */
    public CompletableFuture<AppendedOnce> appendOnce(int partitionId, String request, Draft draft) {
        return appendOnce(partitionId, request, CallLimits.DEFAULT, draft);
    }

    /** Like {@link #appendOnce(int, String, Draft)}, with a timeout or retries. */
    public CompletableFuture<AppendedOnce> appendOnce(int partitionId, String request, CallLimits limits, Draft draft) {
        deadlocks.checkAppend(partitionId);
        Request call = draft.toAppend(Request.of("append_once", request), partitionId, limits, tracing.capture());
        return appends.<List<?>>start(client, call, partitionId)
            .thenApply(result -> new AppendedOnce((Long) result.get(0), result.get(1).equals(1L)));
    }

    /**
     * Returns the id of a named request, or an empty result if it is not committed. A service can so answer a retry
     * before it decides. An attempt that is still in flight may commit afterwards, so the append or decision needs the
     * name too.
     */
    public OptionalLong findRequest(int partitionId, String request) {
        return Reply.optional(client.ask("find_request", request, partitionId));
    }

    /**
     * Resolves an {@link InDoubtException#attempt}. Returns the transaction id if the attempt committed, or an empty
     * result if it did not. The answer is final.
     */
    public OptionalLong outcomeOf(String attempt) {
        return Reply.optional(client.ask("outcome_of", attempt));
    }

    /**
     * Waits until all earlier calls have an outcome, and every transaction committed by then is applied.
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
        deadlocks.checkOutsideTrial();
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

    /**
     * Returns the workers that make this client unhealthy, each with its problem, such as handlers that still run after
     * their timeout. It never blocks.
     */
    public Map<String, String> getWorkerProblems() {
        return ClientHealth.parseWorkers(askEvenIfClosed("health"));
    }

    /** A snapshot of this client's metrics, sorted by name. It never blocks, and also works after {@link #close}. */
    public List<Metric> getMetrics() {
        return Metric.parseAll(askEvenIfClosed("metrics"));
    }

    /** Returns whether any append, decision or context is in flight. */
    public boolean hasPendingTransactions() {
        return client.askNumber("pending") > 0;
    }

    /** Opens a feed, which stays open until it or the client is closed. */
    public Feed feed(FeedOptions options) {
        Feed feed = new Feed((Handle) client.ask(options.toRequest()), source, feeds);
        feeds.add(feed);
        return feed;
    }

    /**
     * Returns the transactions after a mark that match any of the alternatives. To append only if nothing else has
     * matched since, pass the query to {@link Draft#unless} and the result's mark to {@link Draft#at}.
     */
    public History history(int partitionId, long after, Match... query) {
        List<?> found = (List<?>) client.ask("history", partitionId, List.of(query), after);
        return new History(Transaction.listOf(found.get(0), source), (Long) found.get(1));
    }

    /** Loads one committed transaction. */
    public Transaction fetch(int partitionId, long transactionId) {
        return Transaction.listOf(client.ask("fetch", partitionId, transactionId), source).get(0);
    }

    /**
     * Returns the id of a partition's last committed transaction, or -1 if there is none. This asks the cluster, and
     * the client may not have applied that far. Rust and Python call it {@code end_of}.
     *
     * <p>Rust's {@code Client::high_water_mark} is something else: the applied mark, which {@link #getApplied} returns
     * here. {@link TransactionBuilder#getHighWaterMark} is an applied mark too.
     */
    public long getHighWaterMark(int partitionId) {
        return client.askNumber("end_of", partitionId);
    }

    /** Returns the mark up to which this client has applied a partition; empty until the partition is mounted. */
    public OptionalLong getApplied(int partitionId) {
        return Reply.optional(client.ask("applied", partitionId));
    }

    /**
     * Returns the stalled partitions, each with the reason why its next transaction is not applied. Prefer
     * {@link #getHealth}, which reports these stalls and all other problems.
     */
    public Map<Integer, String> getStandstills() {
        Map<Integer, String> standstills = new TreeMap<>();
        for (Object told : (List<?>) client.ask("standstills")) {
            standstills.put(((Long) ((List<?>) told).get(0)).intValue(), (String) ((List<?>) told).get(1));
        }
        return standstills;
    }

    /**
     * Returns a handle to the entities of one type. Create it once, because it keeps a cache until this client closes.
     * The entities are spread over the log's first {@code numPartitions} partitions. The log records that number, and
     * calls with another one throw {@link RefusedException}. One thread runs the code of all entity types.
     */
    public <S, C> Entities<S, C> entities(EntityType<S, C> type, int numPartitions) {
        Entities<S, C> entities = new Entities<>(entityCalls, type, numPartitions);
        if (checks != null) {
            checks.onEntities(source, entities);
        }
        return entities;
    }

    /**
     * Runs one decision on entities of any types, appends its changes atomically, and returns its value. To decline,
     * the decision changes nothing or throws an exception, which the caller gets. It runs on the client's thread for
     * entities, and again after a conflict, so it must not block or have side effects.
     *
     * <pre>{@code
     * var lamp = listings.entity("lamp");
     * var ada = wallets.entity("ada");
     * long paid = client.decide(List.of(lamp, ada), context -> {
     *     long price = context.state(lamp).price();
     *     context.change(lamp, new Sold()).change(ada, new Paid(price));
     *     return price;
     * });
     * }</pre>
     *
     * <p>The call has the shortest {@linkplain Entities#withTimeout timeout} of the entities' handles. It belongs to a
     * job if any of them is {@linkplain Entities#within within} that job. An interrupt ends it with an
     * {@link InDoubtException}.
     *
     * @throws IllegalArgumentException if the entities are of different partitions, clients or jobs, or if
     *     {@link EntityType#apply} rejects a change; the exception of {@code apply} is the cause
     */
    public <T> T decide(List<? extends EntityRef<?, ?>> entities, Function<EntityContext, T> decision) {
        return entityCalls.decide(List.copyOf(entities), null, decision);
    }

    /**
     * Like {@link #decide(List, Function)}, but commits at most once for the request's name.
     *
     * @throws RepeatedException if the name is already in the log
     * @throws RefusedException if the name is in the log with another fingerprint
     */
    public <T> T decide(List<? extends EntityRef<?, ?>> entities, NamedRequest<? super T> request,
        Function<EntityContext, T> decision) {
        return entityCalls.decide(List.copyOf(entities), Objects.requireNonNull(request, "the request"), decision);
    }

    /**
     * Imports existing data in bulk: appends the rows whose keys the log lacks, and returns once all are committed.
     * Each row is appended exactly once, however often the import is killed, run again or run twice at the same time.
     * Of rows with the same key, the first is taken. Only a few thousand rows are in memory at a time.
     *
     * <p>A client with a database checks the id against {@link JdbcOptions#skipImports}. It imports only as fast as it
     * applies or skips.
     *
     * @throws IllegalArgumentException for a bad row, which the message names
     * @throws RefusedException if a worker still has the format that 0.1.2 wrote, and would treat the rows as jobs
     * @throws TrimmedException if the log is trimmed and not archived, unless {@link ImportOptions#since} covers that
     */
    public ImportProgress importRows(ImportOptions options, Iterator<ImportRow> rows) {
        checkWaitForAllPartitions();
        return Importer.run(client, "import", options, rows, this::checkWaitForAllPartitions);
    }

    /** Starts this process's share of a worker, and creates the worker if it is new. */
    public Worker worker(WorkerOptions options, JobHandler handler) {
        Objects.requireNonNull(handler, "the handler");
        Subscription changes = options.subscriptionIn(this);
        Handle worker = options.schedule != null ? options.schedule.open(client)
            : (Handle) ((List<?>) client.ask(options.toRequest(changes))).get(0);
        Worker.Handlers handlers = new Worker.Handlers(handler, options.onExhausted, changes);
        return new Worker(worker, handlers, source, workers, decisions).start(threads, options);
    }

    /**
     * Waits until the workers have finished all jobs that are due, and their results are applied. It is meant for
     * tests.
     *
     * @throws RefusedException if a job has failed, or is still due after the timeout
     */
    public void waitForJobs(Duration timeout) {
        waitForJobs(timeout, JobFailures.RAISE);
    }

    /** Like {@link #waitForJobs(Duration)}, for a test that expects failures. Returns the unfinished failed jobs. */
    public List<FailedJob> waitForJobs(Duration timeout, JobFailures failures) {
        deadlocks.checkFlush();
        Request request = Request.of("wait_for_jobs", timeout, failures.name());
        return ((List<?>) client.askChecking(request, deadlocks::checkFlush)).stream().map(FailedJob::of).toList();
    }

    /** Returns a vault that keeps its keys in a store, and its erasures in this client's log. */
    public Vault vault(VaultKeyStore keys) {
        return new Vault(() -> this, keys);
    }

    private void beforeDecrypt() {
        client.ask("before_decrypt");
    }

    Handle beginVaultCall(Request request) {
        return (Handle) client.ask(request);
    }

    /** Throws in a callback that would have to apply one of the partitions itself. */
    void checkWaitForAllPartitions() {
        IntStream.range(0, getNumPartitions()).forEach(deadlocks::checkApplied);
    }

    /** Returns the number of partitions in the log. */
    public int getNumPartitions() {
        return (int) client.askNumber("partitions");
    }

    /** Mounts these partitions and unmounts all others. They accept appends as soon as this method returns. */
    public void setPartitions(Set<Integer> partitionIds) {
        Set<Integer> wanted = Set.copyOf(partitionIds);
        synchronized (choosing) {
            // A call that is withdrawn may take effect all the same, and getPartitions would not know.
            client.askUninterruptibly(Request.of("set_partitions", wanted));
            chosen = wanted;
        }
    }

    /** Returns the partitions that this client is set to mount. */
    public Set<Integer> getPartitions() {
        Set<Integer> only = chosen;
        return new TreeSet<>(only == null ? IntStream.range(0, getNumPartitions()).boxed().toList() : only);
    }

    /** Returns the positions that the cluster stores for a consumer. A feed can resume after them. */
    public Map<Integer, Position> getConsumerPositions(String consumer) {
        return Position.byPartition(client.ask("consumer_positions", consumer));
    }

    /**
     * Stores a consumer's positions in the cluster, and registers the consumer if it is new. Retention does not trim
     * transactions after these positions. Call this periodically.
     */
    public void advanceConsumer(String consumer, Map<Integer, Position> positions) {
        positions.forEach((partition, at) -> client.ask("advance_consumer", consumer, partition, at.mark(), at.log()));
    }

    /** Unregisters a consumer, so that it no longer holds back retention. */
    public void removeConsumer(String consumer) {
        getConsumerPositions(consumer).keySet().forEach(one -> client.ask("remove_consumer", consumer, one));
    }

    /** Returns this client's random id, which appears in the {@link ReqId} of its transactions. */
    public int clientId() {
        return id;
    }

    /** Returns the setting {@code client.cluster}, or else the cluster's key: nodes do not report the name. */
    public String clusterName() {
        return clusterName;
    }

    /** Calls {@link #close(Duration)} with a timeout of 10 seconds. */
    @Override
    public void close() {
        checkAndEnd(CLOSE_TIMEOUT);
    }

    /**
     * Stops all workers, waits for the jobs, appends and submissions in flight, then stops the client, its feeds and
     * threads. Calls that outlast the timeout fail, with {@link InDoubtException} if they were sent, and a warning is
     * logged. Waits for the database also end at the timeout. Other code in callbacks and decisions is awaited without
     * a limit. On a client's own thread, or after an interrupt, this method returns at once and the client closes in
     * the background.
     *
     * @throws AssertionError if the client has {@link TestChecks}, and they fail; it is closed nevertheless
     */
    public void close(Duration timeout) {
        checkAndEnd(Objects.requireNonNull(timeout, "the timeout"));
    }

    private void checkAndEnd(Duration timeout) {
        try {
            if (checks != null) {
                checks.beforeClose(source);
            }
        } finally {
            end(timeout);
        }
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
                threads.beginClosing(timeout);
                workers.forEach(Worker::stop);
                closing = threads.beside("waltz-close", () -> {
                    long began = System.nanoTime();
                    workers.forEach(worker -> worker.drain(timeout.minusNanos(System.nanoTime() - began)));
                    drain(inFlight, timeout.minusNanos(System.nanoTime() - began));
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
            Threads.LOG.log(System.Logger.Level.WARNING, "the client closes with " + left
                + " appends or submissions in flight, which may not be committed; their futures have the outcome");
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

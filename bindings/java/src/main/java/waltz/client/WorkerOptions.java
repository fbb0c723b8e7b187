package waltz.client;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.function.Function;

/**
 * The settings of a {@link Worker}. The methods modify these options and return them for chaining. The log records the
 * events, the key and the version. A deployment can add events freely; other changes need a higher {@link #version}.
 */
public final class WorkerOptions {
    private static final int MAX_CONCURRENCY = 4096;

    final String name;
    /** If this is set, the native library runs this schedule in place of a handler. */
    Recurrence schedule;
    ExhaustionHandler onExhausted;

    private int concurrency = 8;
    private List<String> events;
    private String key;
    private Integer version;
    private Object start;
    private Integer attempts;
    private Duration backoff;
    private Duration maxBackoff;
    private Duration timeout;
    private Duration lease;
    private Function<WaltzClient, Subscription> subscription = client -> null;
    private boolean readsRows = true;

    /** A worker that handles only its timers and messages. The name has up to 48 letters, digits, and "-_.". */
    public WorkerOptions(String name) {
        this.name = Objects.requireNonNull(name, "the worker's name");
    }

    /** Returns the worker's name. */
    public String name() {
        return name;
    }

    /** Makes every transaction with one of these event names a job. An event that is added counts from then on. */
    public WorkerOptions events(String... names) {
        events = List.of(names);
        return this;
    }

    /**
     * Makes a job of each change of these entities that has one of the types, or of every change if no type is given.
     * {@link Job#change} returns it, and {@link Job#key} its entity's key. The changes of one transaction run one after
     * another, each with its own id, attempts and result. A change that this program cannot decode waits for a process
     * that can, and uses no attempt.
     */
    @SafeVarargs
    @SuppressWarnings("varargs")
    public final <C> WorkerOptions changes(Entities<?, C> entities, Class<? extends C>... types) {
        Objects.requireNonNull(entities, "the entities");
        return changes(client -> entities, List.<Class<?>>of(types));
    }

    /** The same for options that exist before their client. The function returns that client's handle. */
    public WorkerOptions changes(Function<WaltzClient, Entities<?, ?>> entities, List<Class<?>> types) {
        List<Class<?>> copy = List.copyOf(types);
        subscription = client -> new Subscription(entities.apply(client), copy);
        return this;
    }

    /** Names the label, tag or JSON field that orders jobs, such as "customer.id". By default they are not ordered. */
    public WorkerOptions key(String field) {
        key = field;
        return this;
    }

    /** Sets the version; 0 by default. Increase it to remove an event or a type of change, or to change the key. */
    public WorkerOptions version(int number) {
        version = number;
        return this;
    }

    /**
     * Lets a new worker run all existing events as jobs. If the log already has events of a new worker, this method,
     * {@link #startAtEnd} or {@link #startAt} is required. An existing worker ignores all three.
     */
    public WorkerOptions startAtBeginning() {
        start = "beginning";
        return this;
    }

    /** Lets a new worker skip all existing events. */
    public WorkerOptions startAtEnd() {
        start = "end";
        return this;
    }

    /** Lets a new worker skip the events that were committed before a time. */
    public WorkerOptions startAt(Instant time) {
        start = Duration.between(Instant.EPOCH, time);
        return this;
    }

    /** Sets how many threads of this process run handlers; 8 by default. Up to 64 that have timed out don't count. */
    public WorkerOptions concurrency(int threads) {
        if (threads < 1 || threads > MAX_CONCURRENCY) {
            throw new IllegalArgumentException("the concurrency has to be from 1 to 4096, not " + threads);
        }
        concurrency = threads;
        return this;
    }

    /** Parks a job after this many failed attempts; 10 by default. */
    public WorkerOptions attempts(int count) {
        attempts = count;
        return this;
    }

    /** Ends a job whose attempts are used up with this handler, in place of parking it. */
    public WorkerOptions onExhausted(ExhaustionHandler handler) {
        onExhausted = Objects.requireNonNull(handler, "the handler");
        return this;
    }

    /**
     * Declares that the handlers and final decisions do not read the client's database. Jobs then do not wait for it,
     * and go on while it is stalled or down. A client with trials still tries each result in its database.
     */
    public WorkerOptions readsNoRows() {
        readsRows = false;
        return this;
    }

    /** Returns false after {@link #readsNoRows}. */
    public boolean readsRows() {
        return readsRows;
    }

    /** Sets the wait before the first retry; 1 s by default. It doubles with each failure. */
    public WorkerOptions backoff(Duration time) {
        backoff = time;
        return this;
    }

    /** Limits the doubling of the backoff; 5 minutes by default. */
    public WorkerOptions maxBackoff(Duration time) {
        maxBackoff = time;
        return this;
    }

    /**
     * Fails an attempt that takes longer, and refuses its result; 30 s by default. Its thread is not interrupted, but
     * another one takes its place until the handler returns.
     */
    public WorkerOptions timeout(Duration time) {
        timeout = time;
        return this;
    }

    /** Sets how long a silent process keeps its jobs; 3 s by default. */
    public WorkerOptions lease(Duration time) {
        lease = time;
        return this;
    }

    /** Returns null if the worker subscribes to no changes. */
    Subscription subscriptionIn(WaltzClient client) {
        return subscription.apply(client);
    }

    Request toRequest(Subscription changes) {
        String kind = changes == null ? null : changes.entities().kind();
        List<String> names = changes == null ? List.of() : changes.names();
        return Request.of(
            "worker", name, events, key, version, start, attempts, backoff, maxBackoff, timeout, lease, concurrency,
            kind, names, onExhausted != null, readsRows);
    }
}

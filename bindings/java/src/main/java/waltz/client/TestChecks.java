package waltz.client;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;

/**
 * Finds mistakes of an application at the end of a test. Closing a client of a {@link TestCluster} runs the checks, and
 * throws an {@link AssertionError} that names the mistake. To set options, or to fail if a check can't run, pass an
 * instance to {@link WaltzClientConfig#withChecks}.
 *
 * <p>The <em>replay check</em> applies the log again in several orders, and compares the rows. The <em>lock check</em>
 * runs the test's decisions again on other states, and reports races that their locks would not prevent. It sees only
 * what they read through {@link AbstractClientCallbacksForJDBC#snapshot}. Both checks use the test's database, and roll
 * their changes back. The <em>entity check</em> needs no database. It replays each entity, and finds an {@code apply}
 * that is not deterministic, copies that share something mutable, and snapshots that lose something.
 *
 * <p>Use one instance for one log and its database.
 */
public final class TestChecks {
    private static final Set<String> OWN_PACKAGES = Set.of("waltz.client", "waltz.spring");

    private final List<String> ignored = new ArrayList<>();
    private final List<List<String>> allowed = new ArrayList<>();
    private boolean checksReplay = true;
    private boolean checksLocks = true;
    private boolean checksEntities = true;
    private boolean spansTests;
    private boolean byDefault;
    /** A later run, as when a second instance closes, may have nothing new to check. */
    private boolean hasRun;
    /** Whether a client has used entities. Its database then need not have decisions to check. */
    private volatile boolean hasEntities;
    /** The native object, which has all rules. Null until the first client opens. */
    private Handle checks;
    private final List<MarksTable> tables = new ArrayList<>();
    private final List<Instance> instances = new ArrayList<>();
    /** The decisions since the last run, by the numbers that the native object has given them. */
    private final Map<Long, Submission.Code> decisions = new HashMap<>();

    /** An open client, with its handles to entities. The callbacks are null if it has no database. */
    private record Instance(Transaction.Source source, AbstractClientCallbacksForJDBC callbacks,
        List<Entities<?, ?>> entities) {
    }

    /** Turns all checks on. */
    public TestChecks() {
    }

    /** Turns the replay check on or off. */
    public TestChecks replay(boolean isOn) {
        return configure(() -> checksReplay = isOn);
    }

    /** Turns the lock check on or off. */
    public TestChecks locks(boolean isOn) {
        return configure(() -> checksLocks = isOn);
    }

    /** Turns the entity check on or off. */
    public TestChecks entities(boolean isOn) {
        return configure(() -> checksEntities = isOn);
    }

    /** Excludes tables or columns from the comparison. Each name is {@code table} or {@code table.column}. */
    public TestChecks ignore(String... names) {
        return configure(() -> ignored.addAll(List.of(names)));
    }

    /** Accepts that a decision which appends {@code event} races with transactions of {@code otherEvent}. */
    public TestChecks allow(String event, String otherEvent) {
        return configure(() -> allowed.add(List.of(event, otherEvent)));
    }

    /**
     * Declares that several tests share the client, and call {@link #run} after each test. Closing the client then
     * checks nothing, and an empty log is no error.
     */
    public TestChecks acrossTests() {
        return configure(() -> spansTests = true);
    }

    /** Lets a test pass if a check can't run or has nothing to check. That is how the checks run by default. */
    public TestChecks ifPossible() {
        return configure(() -> byDefault = true);
    }

    /**
     * Checks the whole log, and the decisions since the last run. The application's code runs on this thread.
     *
     * @throws AssertionError if a check finds a mistake or can't run
     */
    public void run() {
        run(openInstances());
    }

    /** Starts to observe a client before it connects. Returns the callbacks if their database is checked, or null. */
    synchronized AbstractClientCallbacksForJDBC attach(WaltzClientCallbacks callbacks) {
        if (callbacks instanceof AbstractClientCallbacksForJDBC database) {
            if (byDefault && (database.hasBypassedOverrides() || database.marksTable().hasOwnChecks)) {
                return null;
            }
            database.requireNoBypassedOverrides("the checks");
            database.marksTable().hasOwnChecks = !byDefault;
            if (checks == null) {
                checks = (Handle) Native.LIBRARY.ask("checks", checksReplay, checksLocks, ignored, allowed, byDefault);
                MarksTable.CLEANER.register(this, checks::release);
            }
            checks.ask("attach", database.marksTable().machine());
            tables.add(database.marksTable());
            return database;
        } else if (callbacks != null && !byDefault) {
            throw new IllegalArgumentException("the checks need a client that applies the log to a SQL database. Pass "
                + "an AbstractClientCallbacksForJDBC without a wrapper, or in Spring define a TransactionApplier");
        }
        return null;
    }

    synchronized void onConnected(Transaction.Source source, AbstractClientCallbacksForJDBC callbacks) {
        instances.add(new Instance(source, callbacks, new CopyOnWriteArrayList<>()));
    }

    synchronized void onEntities(Transaction.Source source, Entities<?, ?> entities) {
        if (checksEntities) {
            hasEntities = true;
            instances.stream().filter(it -> it.source == source).forEach(it -> it.entities.add(entities));
        }
    }

    /** Runs the checks when a client is about to close for the first time. */
    void beforeClose(Transaction.Source source) {
        Instance closing;
        synchronized (this) {
            closing = instances.stream().filter(instance -> instance.source == source).findAny().orElse(null);
            if (!instances.remove(closing) || spansTests) {
                return;
            }
            boolean onlyAppends = closing.callbacks == null && closing.entities.isEmpty();
            if (onlyAppends && (checks != null || hasEntities || !instances.isEmpty())) {
                return;
            }
        }
        run(List.of(closing));
    }

    synchronized void record(Handle submitted, Submission.Code code) {
        if (checks != null) {
            decisions.put(checks.askNumber("record", submitted, nameOfCaller()), code);
        }
    }

    private synchronized TestChecks configure(Runnable change) {
        if (checks != null || !instances.isEmpty()) {
            throw new IllegalStateException("a client uses these checks already; set their options before it opens");
        }
        change.run();
        return this;
    }

    private synchronized List<Instance> openInstances() {
        if (instances.isEmpty() && !byDefault) {
            throw new AssertionError("the checks can't run, because no open client uses them. Open the client with "
                + "WaltzClientConfig.withChecks, and keep it open until they have run");
        }
        return List.copyOf(instances);
    }

    /** Checks the entities of all these clients, and the database of the newest one that has any. */
    private void run(List<Instance> clients) {
        if (byDefault && !canCheck(clients)) {
            return;
        }
        if (Threads.isOwn()) {
            throw new IllegalStateException("the checks wait for the client, so they can't run on one of its threads. "
                + "Run them, and close the client, on the test's thread");
        }
        clients.forEach(client -> client.entities.forEach(entities -> entities.check(byDefault)));
        List<Instance> withDatabase = clients.stream().filter(client -> client.callbacks != null).toList();
        if (withDatabase.isEmpty() && !hasEntities && !spansTests && !byDefault) {
            throw new AssertionError("the checks have nothing to check, because no open client has a SQL database or "
                + "has used entities. Pass an AbstractClientCallbacksForJDBC to the client");
        }
        boolean checksOnlyEntities = hasEntities && !checksReplay && !checksLocks;
        if (!withDatabase.isEmpty() && !checksOnlyEntities) {
            checkDatabase(withDatabase.get(withDatabase.size() - 1));
        }
    }

    /** A test may end in an outage, and a service may close its client in a callback or after an interrupt. */
    private static boolean canCheck(List<Instance> clients) {
        return !Threads.isOwn() && !Thread.currentThread().isInterrupted()
            && clients.stream().allMatch(client -> client.source.client().askNumber("can_check") != 0);
    }

    private void checkDatabase(Instance instance) {
        if (instance.callbacks.marksTable().awaitsFirstUse()) {
            // A run of the checks can't be the first use. It can't start over once it has learned the dialect, and it
            // waits for the client's operations, which the first use excludes.
            instance.callbacks.storedMark(0);
        }
        try (MarksOperation operation = start(instance)) {
            operation.run();
        } catch (SQLException error) {
            throw new AssertionError("the checks can't use the database: " + Throwables.messageOf(error), error);
        }
    }

    private synchronized MarksOperation start(Instance instance) {
        // The native object uses the table that was attached last.
        checks.ask("attach", instance.callbacks.marksTable().machine());
        boolean mayBeEmpty = spansTests || hasRun || hasEntities || byDefault;
        Handle started = (Handle) checks.ask("run", instance.source.client(), mayBeEmpty);
        hasRun = true;
        RecordedDecisions recorded = new RecordedDecisions(Map.copyOf(decisions), List.copyOf(tables));
        decisions.clear();
        return MarksOperation.ofChecks(started, instance.source, instance.callbacks, recorded);
    }

    /** A lambda has no useful name, so messages name the place that has submitted it. */
    private static String nameOfCaller() {
        return StackWalker.getInstance(StackWalker.Option.RETAIN_CLASS_REFERENCE).walk(frames -> frames
            .filter(frame -> !OWN_PACKAGES.contains(frame.getDeclaringClass().getPackageName()))
            .map(frame -> frame.getMethodName() + " (" + frame.getFileName() + ":" + frame.getLineNumber() + ")")
            .findFirst().orElse("unknown"));
    }
}

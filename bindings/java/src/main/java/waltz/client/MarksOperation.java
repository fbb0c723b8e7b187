package waltz.client;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.IntStream;

/**
 * Drives one operation of the marks state machine: it performs each step on a JDBC connection and reports the
 * outcome. The machine decides everything else. {@code bindings/bridge/src/marks.rs} describes the steps.
 */
final class MarksOperation implements AutoCloseable {
    private static final long CANCEL_EVERY_NANOS = TimeUnit.MILLISECONDS.toNanos(5);

    private final MarksTable table;
    /** Starts the native operation. Null for a watch, which the watched operation starts. */
    private final Supplier<Object> starter;
    private final Cancellation cancellation;
    private final Watchdog watchdog;
    /** The machine refers to exceptions by their index here. The retry timeout bounds their number. */
    private final List<Throwable> failures = new ArrayList<>();
    private List<Transaction> ready = List.of();
    private AbstractClientCallbacksForJDBC application;
    private Consumer<SQLException> onFailedAttempt = failure -> { };
    private SQLException unreported;
    private volatile Handle operation;
    /** Whether the operation was started without a dialect, and starts over once that is known. */
    private boolean isProvisional;
    private DatabaseTransaction transaction;
    private GuardedConnection guarded;
    private TransactionFramework.Participant participant;
    private boolean isCommitted;
    private boolean isFirstUse;
    /** Null unless this is a decision's snapshot. */
    private PoolWait poolWait;
    /** Null unless this is a trial or a run of the checks. */
    private Transaction.Source source;
    /** Null unless this is a run of the checks. */
    private RecordedDecisions recorded;
    // Only a trial has these.
    private Lease latestLease;
    private Guesses guesses;

    MarksOperation(MarksTable table, String name, Object... arguments) {
        this(table, Threads.currentCancellation(), Request.of(name, arguments));
    }

    MarksOperation(MarksTable table, Cancellation cancellation, Request request) {
        this(table, () -> table.machine().ask(request), cancellation);
    }

    private MarksOperation(MarksTable table, Supplier<Object> starter, Cancellation cancellation) {
        this.table = table;
        this.starter = starter;
        this.cancellation = cancellation;
        this.watchdog = new Watchdog(cancellation);
    }

    /** Creates the operation of a trial that the client has asked for. */
    static MarksOperation ofTrial(MarksTable table, Handle trial, Transaction.Source source,
        AbstractClientCallbacksForJDBC callbacks) {
        // The argument says that no statement of the application precedes the machine's first one.
        MarksOperation created =
            new MarksOperation(table, () -> trial.ask("start", true), Threads.currentCancellation());
        created.source = source;
        created.application = callbacks;
        created.watchdog.duringCalls(created::endInterruptedStatement);
        return created;
    }

    /** Creates the operation that drives a run of {@link TestChecks}. The dialect must be known. */
    static MarksOperation ofChecks(Handle started, Transaction.Source source, AbstractClientCallbacksForJDBC callbacks,
        RecordedDecisions recorded) {
        MarksOperation created = new MarksOperation(callbacks.marksTable(), () -> started, Cancellation.NEVER);
        created.source = source;
        created.application = callbacks;
        created.recorded = recorded;
        return created;
    }

    /** Makes a snapshot give way to {@code apply}, and start no work after its caller has left. Null does neither. */
    MarksOperation limitedBy(PoolWait limit) {
        poolWait = limit;
        return this;
    }

    /** Names the transactions that the steps "load" and "apply" refer to. */
    MarksOperation applying(List<Transaction> transactions, AbstractClientCallbacksForJDBC callbacks) {
        ready = transactions;
        application = callbacks;
        return this;
    }

    /** Reports each error that the machine retries or fails with, but not those that it expects, such as a probe's. */
    MarksOperation onFailedAttempt(Consumer<SQLException> listener) {
        onFailedAttempt = listener;
        return this;
    }

    /** Runs the operation to its end, and returns its result. */
    Object run() throws SQLException {
        boolean succeeded = false;
        try {
            Object result = performSteps(start());
            succeeded = true;
            return result;
        } finally {
            if (isFirstUse) {
                table.endFirstUse(succeeded);
            }
        }
    }

    private Object performSteps(List<?> first) throws SQLException {
        List<?> step = first;
        while (true) {
            switch ((String) step.get(0)) {
                case "done" -> {
                    return step.get(1);
                }
                case "failed" -> {
                    reportFailedAttempt();
                    throw failureOf(step);
                }
                case "sleep" -> {
                    reportFailedAttempt();
                    Watchdog.sleep(TimeUnit.MICROSECONDS.toNanos((Long) step.get(1)), cancellation);
                }
                case "release" -> {
                    boolean discard = (Long) step.get(1) != 0;
                    release(discard);
                    if (discard) {
                        reportFailedAttempt();
                    }
                }
                case "decide" -> {
                    step = lendToDecision((Long) step.get(1));
                    continue;
                }
                case "decide_again" -> {
                    endApplying();
                    recorded.decideAgain(step, transaction, operation);
                }
                case "append", "wait" -> {
                    step = (List<?>) operation.ask("wait");
                    continue;
                }
                case "reject" -> reject((String) step.get(1), (Long) step.get(2));
                default -> {
                    Request reply = tryToPerform(step);
                    step = isProvisional && table.knowsDialect() ? start() : (List<?>) operation.ask(reply);
                    continue;
                }
            }
            step = (List<?>) operation.ask("next");
        }
    }

    private List<?> lendToDecision(long number) {
        latestLease = new Lease(table, transaction, operation);
        try {
            return latestLease.publishAndWait(number);
        } finally {
            if (latestLease.isInUse()) {
                abortDecision();
            }
        }
    }

    /** Ends the calls of an evicted decision, so that none of them overlaps with the connection's next use. */
    private void abortDecision() {
        boolean hasServer = table.isWatched();
        transaction.abandon();
        while (latestLease.isInUse()) {
            if (!hasServer) {
                latestLease.cancelStatements();
            }
            Watchdog.sleep(CANCEL_EVERY_NANOS, cancellation);
        }
    }

    /** Makes a statement of {@code apply} fail once the client has interrupted the trial. */
    private void endInterruptedStatement() {
        if (transaction == null || operation.askNumber("is_interrupted") == 0) {
            return;
        }
        if (table.isWatched()) {
            transaction.abandon();
        } else if (guarded != null) {
            guarded.cancelStatements();
        }
    }

    private void reject(String message, Long failure) {
        Throwable error = failure == null ? new SQLException(message) : failures.get(failure.intValue());
        TransactionFramework framework = table.framework;
        latestLease.reject(framework == null ? error : Throwables.callOr(() -> framework.translate(error), error));
    }

    /** Lends out the read transaction that a finished "snapshot" leaves open. */
    Connection lendSnapshot(AutoCloseable onClose) {
        guarded = new GuardedConnection(transaction, operation, onClose, sql -> requireCaller());
        return guarded.lent();
    }

    /** Makes the statements of a finished "snapshot" count as reads of the decision that answers this asker. */
    void reportReadsTo(Handle asker) {
        asker.ask("reads_through", operation);
    }

    /** Runs a query of the native library in the read transaction that a finished "snapshot" leaves open. */
    List<Object> firstRowOf(String sql) throws SQLException {
        return transaction.execute(sql).firstRow();
    }

    /** Takes the snapshot back, and throws unless what it has read is valid. */
    void endSnapshot() throws SQLException {
        guarded.end();
        watchdog.throwIfCancelled();
        requireCaller();
        performSteps((List<?>) operation.ask("end_snapshot"));
    }

    private void requireCaller() {
        if (poolWait != null) {
            cancellation.throwIfCancelled();
        }
    }

    /** Has the machine ask the server, on another connection, whether this operation's session is working. */
    private String watch(Cancellation callHasEnded) throws SQLException {
        if (!table.isWatched()) {
            return null;
        }
        try (MarksOperation watch = new MarksOperation(table, null, callHasEnded)) {
            watch.operation = (Handle) operation.ask("watch");
            return (String) watch.performSteps((List<?>) watch.operation.ask("next"));
        }
    }

    @Override
    public void close() {
        release(false);
        if (operation != null) {
            operation.release();
            operation = null;
        }
    }

    private List<?> start() {
        close();
        isProvisional = !table.knowsDialect();
        isFirstUse = !isProvisional && table.beginFirstUse();
        operation = (Handle) starter.get();
        return (List<?>) operation.ask("next");
    }

    /** Returns the reply to a step, which may describe a failure. */
    private Request tryToPerform(List<?> step) {
        unreported = null;
        try {
            return perform(step);
        } catch (Throwable thrown) {
            watchdog.throwIfCancelled();
            if (step.get(0).equals("begin")) {
                // A pool notices an interrupt by itself.
                cancellation.check();
                if (thrown instanceof ClientTimeoutException overloaded) {
                    throw overloaded;
                }
            }
            failures.add(thrown);
            unreported = thrown instanceof SQLException error ? error : null;
            DatabaseError error = DatabaseError.of(thrown);
            // A pool that has evicted the connection throws an exception without any code.
            boolean isLost = step.get(0).equals("execute") && transaction.isClosed();
            return Request.of("fail", failures.size() - 1, isLost ? DatabaseError.CONNECTION : error.kind(),
                error.sqlState(), error.code(), error.message(), error.routine());
        }
    }

    private Request perform(List<?> step) throws SQLException {
        String name = (String) step.get(0);
        switch (name) {
            case "load" -> {
                List<Transaction> some = transactionsOf(step);
                return Request.of("next", some.stream().map(one -> one.getData().length).toList(),
                    some.stream().map(Transaction::groupContinues).toList());
            }
            case "execute" -> {
                DatabaseTransaction.Result result = transaction.execute((String) step.get(1));
                return Request.of("next", result.count(), result.firstRow());
            }
            case "begin" -> begin(!step.get(1).equals("autocommit"), (List<?>) step.get(2), (String) step.get(3));
            case "apply" -> {
                apply(ready.get(intAt(step, 1)).withGroupContinues(intAt(step, 2) != 0));
                skipRepeatedHooks();
            }
            case "apply_tried" -> applyTried(Transaction.listOf(step.get(1), source).get(0));
            case "apply_together" -> {
                List<Transaction> some = transactionsOf(step);
                List<Transaction> given = IntStream.range(0, some.size())
                    .mapToObj(at -> some.get(at).withGroupContinues(intAt((List<?>) step.get(2), at) != 0)).toList();
                if (!application.applyTogether(given, lendToApply())) {
                    return Request.of("decline");
                }
                reportGeneratedKey();
                skipRepeatedHooks();
            }
            case "apply_all" -> {
                if (!application.applyTogether(Transaction.listOf(step.get(1), source), lendToApply())) {
                    return Request.of("decline");
                }
            }
            case "commit" -> commit();
            case "warn" -> Threads.LOG.log(System.Logger.Level.WARNING, (String) step.get(1));
            default -> throw new IllegalStateException("the native library asks for the unknown step " + name);
        }
        return Request.of("next");
    }

    private void begin(boolean inTransaction, List<?> statements, String cleanup) throws SQLException {
        Connection connection = connect();
        transaction = new DatabaseTransaction(connection, watchdog, this::watch);
        if (isProvisional) {
            table.learnDialect(connection);
            return;
        }
        transaction.begin(inTransaction, table.dialect(), cleanup);
        for (Object sql : statements) {
            transaction.execute((String) sql);
        }
    }

    private Connection connect() throws SQLException {
        if (starter == null) {
            return table.connections.connectSeparately(watchdog, this::watch);
        }
        return poolWait == null ? table.connections.borrow(watchdog)
            : table.connections.borrowForDecision(cancellation.or(poolWait.begin(table)));
    }

    private List<Transaction> transactionsOf(List<?> step) {
        return ((List<?>) step.get(1)).stream().map(index -> ready.get(((Long) index).intValue())).toList();
    }

    private void apply(Transaction one) throws SQLException {
        Connection connection = lendToApply();
        try (Tracing.Scope scope = one.activateTrace()) {
            application.applyTransaction(one, connection);
        }
        reportGeneratedKey();
    }

    private void reportGeneratedKey() {
        if (participant != null && participant.takeGeneratedKey() instanceof String column) {
            operation.ask("key_generated", column);
        }
    }

    /** A trial does not need this, because no other process has applied its transactions. */
    private void skipRepeatedHooks() {
        if (participant != null && participant.hasNewCommitHooks() && operation.askNumber("request_commit") == 0) {
            participant.skipNewCommitHooks();
        }
    }

    private void applyTried(Transaction tried) throws SQLException {
        if (recorded != null) {
            application.applyTransaction(tried, lendToApply());
            return;
        }
        guesses = guesses == null ? new Guesses(operation) : guesses;
        apply(guesses.track(tried));
        if (participant != null && participant.mayHaveGeneratedKeys()) {
            operation.ask("request_commit");
        }
    }

    private Connection lendToApply() throws SQLException {
        if (guarded == null) {
            guarded = new GuardedConnection(transaction, operation, () -> { }, sql -> {
                if (participant != null) {
                    participant.onStatement(sql);
                }
            });
            participant = table.framework == null ? null : table.framework.join(guarded.lent());
        }
        guarded.forgetSavepoints();
        return guarded.lent();
    }

    private void commit() throws SQLException {
        isCommitted = false;
        endGuesses(true);
        if (guarded != null) {
            // The machine has dealt with the failures so far.
            guarded.takeFailure();
        }
        if (participant == null) {
            transaction.commit();
            return;
        }
        try {
            participant.commit(this::commitForFramework);
        } catch (SQLException | RuntimeException error) {
            if (!isCommitted) {
                throw error;
            }
            Threads.LOG.log(System.Logger.Level.ERROR, "a batch is applied, but a hook after its commit failed", error);
        }
        if (!isCommitted) {
            throw new IllegalStateException("the transaction framework returned without committing the batch");
        }
    }

    /** Returns the connection at once, because the framework's hooks after the commit may wait for another one. */
    private void commitForFramework() throws SQLException {
        // A hook before the commit has ignored an error, which may have aborted the transaction.
        SQLException ignored = guarded.takeFailure();
        if (ignored != null) {
            throw ignored;
        }
        guarded.end();
        transaction.commit();
        isCommitted = true;
        transaction.release(false);
    }

    private void endGuesses(boolean isInLog) {
        if (guesses != null) {
            guesses.end(isInLog);
            guesses = null;
        }
    }

    /** Takes the connection back from {@code apply}, and unbinds the framework from this thread. */
    private void endApplying() {
        endGuesses(false);
        if (guarded != null) {
            guarded.end();
            guarded = null;
        }
        if (participant != null) {
            Threads.tell(recorded == null ? participant::close : participant::closeForChecks);
            participant = null;
        }
    }

    private void release(boolean discard) {
        endApplying();
        if (transaction != null) {
            transaction.release(discard);
            transaction = null;
        }
    }

    private void reportFailedAttempt() {
        SQLException failure = unreported;
        unreported = null;
        if (failure != null) {
            onFailedAttempt.accept(failure);
        }
    }

    /** Throws the unchecked exception that a "failed" step stands for, or returns the driver's. */
    private SQLException failureOf(List<?> step) {
        String kind = (String) step.get(1);
        String message = (String) step.get(2);
        Throwable cause = step.get(3) == null ? null : failures.get(intAt(step, 3));
        if (kind.equals("check")) {
            throw new AssertionError(message, cause);
        }
        if (cause != null && (kind.equals("application") || kind.equals("database"))) {
            return DatabaseError.rethrow(cause);
        }
        throw switch (kind) {
            case "went_back" -> new DatabaseWentBackException(message);
            case "not_yet_known" -> new NotYetKnownException(message);
            case "stale" -> new StaleSnapshotException(message);
            case "other_log" -> new OtherLogException(message);
            default -> new WaltzClientRuntimeException(message, cause);
        };
    }

    private static int intAt(List<?> step, int index) {
        return ((Long) step.get(index)).intValue();
    }
}

package waltz.client;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/**
 * Drives one operation of the marks state machine: it performs each step on a JDBC connection and reports the
 * outcome. The machine decides everything else. {@code bindings/bridge/src/marks.rs} describes the steps.
 */
final class MarksOperation implements AutoCloseable {
    private final MarksTable table;
    private final Request request;
    /** The machine refers to exceptions by their index here. The retry timeout bounds their number. */
    private final List<Throwable> failures = new ArrayList<>();
    private List<Transaction> ready = List.of();
    private AbstractClientCallbacksForJDBC application;
    private Consumer<SQLException> onFailedAttempt = failure -> { };
    private SQLException unreported;
    private Handle operation;
    /** Whether the operation was started without a dialect, and starts over once that is known. */
    private boolean isProvisional;
    private DatabaseTransaction transaction;
    private GuardedConnection guarded;
    private TransactionFramework.Participant participant;
    private boolean isCommitted;
    private boolean isFirstUse;

    MarksOperation(MarksTable table, String name, Object... arguments) {
        this.table = table;
        this.request = Request.of(name, arguments);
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
            Object result = performSteps();
            succeeded = true;
            return result;
        } finally {
            if (isFirstUse) {
                table.endFirstUse(succeeded);
            }
        }
    }

    private Object performSteps() throws SQLException {
        List<?> step = start();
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
                    sleep((Long) step.get(1));
                }
                case "release" -> {
                    boolean discard = (Long) step.get(1) != 0;
                    release(discard);
                    if (discard) {
                        reportFailedAttempt();
                    }
                }
                default -> {
                    Request reply = tryToPerform(step);
                    step = isProvisional && table.knowsDialect() ? start() : (List<?>) operation.ask(reply);
                    continue;
                }
            }
            step = (List<?>) operation.ask("next");
        }
    }

    /** Lends out the read transaction that a finished "snapshot" leaves open. Closing it closes this operation. */
    Connection lendSnapshot() {
        guarded = new GuardedConnection(transaction, operation, this::close);
        return guarded.lent();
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
        operation = isProvisional ? table.startWithoutDialect(request) : table.start(request);
        return (List<?>) operation.ask("next");
    }

    /** Returns the reply to a step, which may describe a failure. */
    private Request tryToPerform(List<?> step) {
        unreported = null;
        try {
            return perform(step);
        } catch (Throwable thrown) {
            failures.add(thrown);
            unreported = thrown instanceof SQLException error ? error : null;
            DatabaseError error = DatabaseError.of(thrown);
            // A pool that has evicted the connection throws an exception without any code.
            boolean isLost = step.get(0).equals("execute") && transaction.isClosed();
            return Request.of("fail", failures.size() - 1, isLost ? DatabaseError.CONNECTION : error.kind(),
                error.sqlState(), error.code(), error.message());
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
            case "begin" -> begin(!step.get(1).equals("autocommit"), (List<?>) step.get(2));
            case "apply" -> apply(ready.get(intAt(step, 1)));
            case "apply_together" -> {
                if (!application.applyTogether(transactionsOf(step), lendToApply())) {
                    return Request.of("decline");
                }
            }
            case "commit" -> commit();
            case "warn" -> Threads.LOG.log(System.Logger.Level.WARNING, (String) step.get(1));
            default -> throw new IllegalStateException("the native library asks for the unknown step " + name);
        }
        return Request.of("next");
    }

    private void begin(boolean inTransaction, List<?> statements) throws SQLException {
        transaction = new DatabaseTransaction(table.dataSource);
        if (isProvisional) {
            table.learnDialect(transaction.connection());
            return;
        }
        transaction.begin(inTransaction, table.dialect());
        for (Object sql : statements) {
            transaction.execute((String) sql);
        }
    }

    private List<Transaction> transactionsOf(List<?> step) {
        return ((List<?>) step.get(1)).stream().map(index -> ready.get(((Long) index).intValue())).toList();
    }

    private void apply(Transaction one) throws SQLException {
        Connection connection = lendToApply();
        try (Tracing.Scope scope = one.activateTrace()) {
            application.applyTransaction(one, connection);
        }
    }

    private Connection lendToApply() throws SQLException {
        if (guarded == null) {
            guarded = new GuardedConnection(transaction, operation, () -> { });
            participant = table.framework == null ? null : table.framework.join(guarded.lent());
        }
        guarded.forgetSavepoints();
        return guarded.lent();
    }

    private void commit() throws SQLException {
        isCommitted = false;
        if (guarded != null) {
            // The machine has dealt with the failures so far.
            guarded.takeFailure();
        }
        if (participant == null) {
            transaction.connection().commit();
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
        transaction.connection().commit();
        isCommitted = true;
        transaction.release(false);
    }

    private void release(boolean discard) {
        if (guarded != null) {
            guarded.end();
            guarded = null;
        }
        if (participant != null) {
            Threads.tell(participant::close);
            participant = null;
        }
        if (transaction != null) {
            transaction.release(discard);
            transaction = null;
        }
    }

    private void sleep(long micros) throws SQLException {
        try {
            // Before Java 21, Thread.sleep rounds to whole milliseconds.
            long end = System.nanoTime() + TimeUnit.MICROSECONDS.toNanos(micros);
            for (long left = end - System.nanoTime(); left > 0; left = end - System.nanoTime()) {
                LockSupport.parkNanos(left);
                if (Thread.interrupted()) {
                    throw new InterruptedException();
                }
            }
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            throw failures.isEmpty() ? new SQLException("interrupted while waiting for the database", interrupt)
                : rethrow(failures.get(failures.size() - 1));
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
        if (cause != null && (kind.equals("application") || kind.equals("database"))) {
            return rethrow(cause);
        }
        throw switch (kind) {
            case "went_back" -> new DatabaseWentBackException(message);
            case "other_log" -> new OtherLogException(message);
            default -> new WaltzClientRuntimeException(message, cause);
        };
    }

    private static SQLException rethrow(Throwable failure) {
        if (failure instanceof SQLException error) {
            return error;
        } else if (failure instanceof RuntimeException error) {
            throw error;
        } else if (failure instanceof Error error) {
            throw error;
        }
        throw new WaltzClientRuntimeException(failure.toString(), failure);
    }

    private static int intAt(List<?> step, int index) {
        return ((Long) step.get(index)).intValue();
    }
}

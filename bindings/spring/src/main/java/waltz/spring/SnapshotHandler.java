package waltz.spring;

import java.sql.SQLException;
import java.util.Set;
import java.util.concurrent.Callable;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionSynchronization;
import waltz.client.Decision;
import waltz.client.Job;
import waltz.client.JobHandler;
import waltz.client.Throwables;
import waltz.client.TransactionBuilder;

/** Runs a handler in a snapshot, unless its mode has none. Its final decision always has a snapshot. */
record SnapshotHandler(SpringCallbacks callbacks, JobHandler handler, HandlerMode mode) implements JobHandler {
    private static final String WITHOUT_SNAPSHOT = "To use the database as a request does, set snapshot = false on a "
        + "@WaltzWorker, or wrap another handler in WaltzTemplate.withoutSnapshot";
    private static final String READ_ONLY = "To run a handler in one Spring transaction, make it a @WaltzWorker method";
    /** By name, because JPA is optional. */
    private static final Set<String> TRANSACTION_ERRORS =
        Set.of("IllegalTransactionStateException", "TransactionRequiredException", "LazyInitializationException");
    /** The SQLSTATE of a write in a read-only transaction. */
    private static final String READ_ONLY_STATE = "25006";

    /** A handler that has chosen its mode. */
    record WithMode(JobHandler handler, HandlerMode mode) implements JobHandler {
        @Override
        public void handle(Job job, TransactionBuilder result) throws Exception {
            handler.handle(job, result);
        }

        @Override
        public Decision<?> adapt(Decision<?> finalDecision) {
            return handler.adapt(finalDecision);
        }
    }

    /** The callbacks are null if the application has no database to take a snapshot of. */
    static JobHandler around(JobHandler handler, SpringCallbacks callbacks) {
        if (callbacks == null) {
            return handler;
        }
        HandlerMode mode = handler instanceof WithMode fixed ? fixed.mode() : callbacks.handlerMode();
        return new SnapshotHandler(callbacks, handler, mode);
    }

    @Override
    public Decision<?> adapt(Decision<?> finalDecision) {
        return new SnapshotDecision<>(callbacks, handler.adapt(finalDecision));
    }

    /** Other hooks, such as those that send messages at a commit, are part of the attempt, and run when it returns. */
    @Override
    public void handle(Job job, TransactionBuilder result) throws Exception {
        if (mode == HandlerMode.WITHOUT_SNAPSHOT) {
            handler.handle(job, result);
            return;
        }
        DeferredHooks hooks = new DeferredHooks();
        int outcome = TransactionSynchronization.STATUS_ROLLED_BACK;
        try {
            Callable<Void> code = () -> {
                handler.handle(job, result);
                return null;
            };
            if (mode == HandlerMode.READ_ONLY) {
                callbacks.inSnapshot(SharedConnection.Purpose.JOB, result, hooks, code);
            } else {
                callbacks.inSnapshotUntilWrite(result, hooks, code);
            }
            if (hooks.hasEventListeners()) {
                throw new IllegalTransactionStateException("the handler has published an event for a "
                    + "@TransactionalEventListener, but this process is not told whether a job's result commits. "
                    + "Append the event to the log and let a worker handle it, or use @EventListener");
            }
            outcome = TransactionSynchronization.STATUS_COMMITTED;
        } catch (Exception error) {
            throw withAdvice(error);
        } finally {
            hooks.complete(outcome);
        }
    }

    /** Names the other modes if this one may have caused the error. */
    private Exception withAdvice(Exception error) {
        for (Throwable cause : Throwables.chainOf(error)) {
            boolean isWrite = cause instanceof SQLException sql && READ_ONLY_STATE.equals(sql.getSQLState());
            if (isWrite || TRANSACTION_ERRORS.contains(cause.getClass().getSimpleName())) {
                return new IllegalTransactionStateException(Throwables.messageOf(cause) + ". " + WITHOUT_SNAPSHOT
                    + (isWrite || mode == HandlerMode.READ_ONLY ? "" : ". " + READ_ONLY), error);
            }
        }
        return error;
    }
}

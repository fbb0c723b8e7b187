package waltz.spring;

import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionSynchronization;
import waltz.client.Job;
import waltz.client.JobHandler;
import waltz.client.TransactionBuilder;

/** Runs a handler in a snapshot, like a decision. */
record SnapshotHandler(SpringCallbacks callbacks, JobHandler handler) implements JobHandler {
    /** A handler that the application has excluded from this. */
    record Excluded(JobHandler handler) implements JobHandler {
        @Override
        public void handle(Job job, TransactionBuilder result) throws Exception {
            handler.handle(job, result);
        }
    }

    /** The callbacks are null if the application has no database to take a snapshot of. */
    static JobHandler around(JobHandler handler, SpringCallbacks callbacks) {
        return callbacks == null || handler instanceof Excluded ? handler : new SnapshotHandler(callbacks, handler);
    }

    /** Other hooks, such as those that send messages at a commit, are part of the attempt, and run when it returns. */
    @Override
    public void handle(Job job, TransactionBuilder result) throws Exception {
        DeferredHooks hooks = new DeferredHooks();
        int outcome = TransactionSynchronization.STATUS_ROLLED_BACK;
        try {
            callbacks.inSnapshot(SharedConnection.Purpose.JOB, result, hooks, () -> {
                handler.handle(job, result);
                return null;
            });
            if (hooks.hasEventListeners()) {
                throw new IllegalTransactionStateException("the handler has published an event for a "
                    + "@TransactionalEventListener, but this process is not told whether a job's result commits. "
                    + "Append the event to the log and let a worker handle it, or use @EventListener");
            }
            outcome = TransactionSynchronization.STATUS_COMMITTED;
        } finally {
            hooks.complete(outcome);
        }
    }
}

package waltz.spring;

import static org.springframework.transaction.support.TransactionSynchronization.STATUS_COMMITTED;
import static org.springframework.transaction.support.TransactionSynchronization.STATUS_ROLLED_BACK;
import static org.springframework.transaction.support.TransactionSynchronization.STATUS_UNKNOWN;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CancellationException;
import waltz.client.Decided;
import waltz.client.Decision;
import waltz.client.InDoubtException;
import waltz.client.TransactionBuilder;
import waltz.client.TransactionFramework;

/**
 * A decision whose executions each read a snapshot. The hooks of the execution that the log commits see a commit, and
 * those of all other executions see a rollback.
 */
final class SnapshotDecision<T> implements TransactionFramework.ObservedDecision<T> {
    private final SpringCallbacks callbacks;
    private final Decision<T> decision;
    /** The hooks of the last execution that has returned, or null. */
    private DeferredHooks latest;
    /** The hooks of tried executions that were discarded. */
    private final List<DeferredHooks> postponed = new ArrayList<>();
    private boolean isOver;

    SnapshotDecision(SpringCallbacks callbacks, Decision<T> decision) {
        this.callbacks = callbacks;
        this.decision = decision;
    }

    @Override
    public T decide(TransactionBuilder builder) throws Exception {
        discard(replaceLatest(null));
        DeferredHooks hooks = new DeferredHooks();
        DeferredHooks discarded = hooks;
        try {
            T value = callbacks.inSnapshot(SharedConnection.Purpose.DECISION, builder, hooks,
                () -> decision.decide(builder));
            discarded = replaceLatest(hooks);
            return value;
        } finally {
            discard(discarded);
        }
    }

    @Override
    public void decideForChecks(TransactionBuilder builder) throws Exception {
        DeferredHooks hooks = new DeferredHooks();
        try {
            callbacks.inSnapshot(SharedConnection.Purpose.DECISION, builder, hooks, () -> decision.decide(builder));
        } finally {
            hooks.dropEventListeners();
            complete(hooks, STATUS_ROLLED_BACK);
        }
    }

    /** Runs the hooks of the last execution on this thread. Takes the result or the error of the submission. */
    @Override
    public void onOutcome(Decided<T> decided, Throwable error) {
        DeferredHooks last;
        synchronized (this) {
            last = replaceLatest(null);
            isOver = true;
        }
        postponed.forEach(hooks -> complete(hooks, STATUS_ROLLED_BACK));
        if (error instanceof InDoubtException || error instanceof CancellationException) {
            complete(last, STATUS_UNKNOWN);
        } else {
            boolean isCommitted = error == null && decided.transactionId().isPresent();
            complete(last, isCommitted ? STATUS_COMMITTED : STATUS_ROLLED_BACK);
        }
    }

    /** A hook may need a connection or append, so it must not run while a trial waits for this thread. */
    private void discard(DeferredHooks hooks) {
        synchronized (this) {
            if (hooks != null && callbacks.hasTrials() && !isOver) {
                postponed.add(hooks);
                return;
            }
        }
        complete(hooks, STATUS_ROLLED_BACK);
    }

    /** Returns the hooks that can no longer commit. An execution that returns after the deadline is never appended. */
    private synchronized DeferredHooks replaceLatest(DeferredHooks hooks) {
        if (isOver) {
            return hooks;
        }
        DeferredHooks former = latest;
        latest = hooks;
        return former;
    }

    /** The thread may be a handler's, whose snapshot the hooks must not use. */
    private static void complete(DeferredHooks hooks, int status) {
        if (hooks != null) {
            SharedConnection.outside(() -> {
                hooks.completeAndLogFailure(status);
                return null;
            });
        }
    }
}

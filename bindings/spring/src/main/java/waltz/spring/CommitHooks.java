package waltz.spring;

import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.LogFactory;
import org.springframework.transaction.support.TransactionSynchronization;
import waltz.client.Transaction;

/** Runs the hooks that {@code apply} has left for the time after the commit, unless this process is a replay. */
final class CommitHooks {
    /** A database can also be restored under a running service. */
    private static final Duration MOST_LAG = Duration.ofMinutes(1);

    private final boolean isReplay;
    private final boolean hasAfterCommitListeners;
    private final Instant started = Instant.now();
    private final AtomicBoolean needsWarning;

    CommitHooks(WaltzProperties.Copy rebuild, boolean hasAfterCommitListeners) {
        this.isReplay = rebuild.replay();
        this.hasAfterCommitListeners = hasAfterCommitListeners;
        // A rebuild and a rehearsal warn when they start.
        this.needsWarning = new AtomicBoolean(rebuild.name() == null && rebuild.rehearse() == null);
    }

    /** Completes the hooks of a committed batch, which begins with the transaction {@code first}. */
    void afterCommit(Transaction first, List<DeferredHooks> batch) {
        if (isReplay) {
            batch.forEach(DeferredHooks::completeWithoutEffects);
            return;
        }
        // A backlog looks the same as a lost database, so the hooks still run.
        if (needsWarning.get() && isOld(first) && batch.stream().anyMatch(this::hasEffects)
            && needsWarning.getAndSet(false)) {
            LogFactory.getLog("waltz").warn("the after-commit listeners of old transactions are about to run, "
                + "beginning with the batch of " + first + ". If the database was emptied or restored, they have run "
                + "before: stop the service, and fill the database with --waltz.rebuild.replay=true "
                + "--waltz.rebuild.adopt=true, which runs none of them");
        }
        batch.forEach(hooks -> hooks.completeAndLogFailure(TransactionSynchronization.STATUS_COMMITTED));
    }

    private boolean isOld(Transaction transaction) {
        return transaction.wasCommittedBefore(Collections.max(List.of(started, Instant.now().minus(MOST_LAG))));
    }

    private boolean hasEffects(DeferredHooks hooks) {
        return (hasAfterCommitListeners && hooks.hasEventListeners()) || hooks.hasAfterCommitOfApplication();
    }
}

package waltz.spring;

import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.core.OrderComparator;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalApplicationListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;
import org.springframework.util.ClassUtils;
import waltz.client.Throwables;

/** The hooks of a {@link JoinedTransaction} that has ended, which wait for the outcome of its batch or decision. */
final class DeferredHooks {
    private static final Set<TransactionPhase> AFTER_COMMIT =
        Set.of(TransactionPhase.AFTER_COMMIT, TransactionPhase.AFTER_COMPLETION);
    private static final String LISTENER = "listener";

    private final List<TransactionSynchronization> synchronizations = new ArrayList<>();
    /** What the hooks have bound to the thread. They usually unbind it when they complete. */
    private final Map<Object, Object> resources = new HashMap<>();
    private boolean skipsAfterCommit;

    /** Adds a hook that runs before the others. */
    void addFirst(TransactionSynchronization synchronization) {
        synchronizations.add(0, synchronization);
    }

    /** Moves the synchronizations of the current Spring transaction here. */
    void takeSynchronizationsExcept(TransactionSynchronization kept) {
        TransactionSynchronizationManager.getSynchronizations().stream().filter(one -> one != kept)
            .forEach(synchronizations::add);
        OrderComparator.sort(synchronizations);
        TransactionSynchronizationManager.clearSynchronization();
        TransactionSynchronizationManager.initSynchronization();
        TransactionSynchronizationManager.registerSynchronization(kept);
    }

    /** Moves the thread's resources here, so that the next transaction of a batch binds its own. */
    void takeResourcesExcept(Collection<Object> kept) {
        resources.putAll(unbindAllExcept(kept));
    }

    /** Whether an event was published for a {@code @TransactionalEventListener}. */
    boolean hasEventListeners() {
        return synchronizations.stream().anyMatch(DeferredHooks::isEventListener);
    }

    /** Drops the published events. Other hooks stay, because they may have resources to release. */
    void dropEventListeners() {
        synchronizations.removeIf(DeferredHooks::isEventListener);
    }

    /** Whether a listener, or a synchronization of the application with {@code afterCommit}, waits for the commit. */
    boolean hasEffectsAfterCommit() {
        return synchronizations.stream()
            .anyMatch(one -> isEventListener(one) ? listensAfterCommit(one) : hasAfterCommitOfApplication(one));
    }

    /** Drops the events and {@code afterCommit}. {@code afterCompletion} still runs, and may release resources. */
    void skipEffects() {
        dropEventListeners();
        skipsAfterCommit = true;
    }

    /** Spring has no getter for the listener. If its field is missing, any listener may have effects. */
    private static boolean listensAfterCommit(TransactionSynchronization synchronization) {
        DirectFieldAccessor fields = new DirectFieldAccessor(synchronization);
        return !(fields.isReadableProperty(LISTENER)
            && fields.getPropertyValue(LISTENER) instanceof TransactionalApplicationListener<?> listener)
            || AFTER_COMMIT.contains(listener.getTransactionPhase());
    }

    private static boolean hasAfterCommitOfApplication(TransactionSynchronization synchronization) {
        Class<?> declaring = ClassUtils.getMethod(synchronization.getClass(), "afterCommit").getDeclaringClass();
        return declaring != HibernateCompletion.class && !declaring.getName().startsWith("org.springframework.");
    }

    /** The class of these synchronizations is not public. */
    private static boolean isEventListener(TransactionSynchronization synchronization) {
        return synchronization.getClass().getPackageName().equals(TransactionPhase.class.getPackageName());
    }

    /**
     * Tells the hooks the outcome, a status of {@link TransactionSynchronization}. They run outside of any Spring
     * transaction that this thread has. As in Spring, only an exception of {@code afterCommit} is thrown.
     */
    void complete(int status) {
        if (synchronizations.isEmpty()) {
            return;
        }
        Runnable resume = suspendThread();
        try {
            resources.forEach(TransactionSynchronizationManager::bindResource);
            if (status == TransactionSynchronization.STATUS_COMMITTED && !skipsAfterCommit) {
                TransactionSynchronizationUtils.invokeAfterCommit(synchronizations);
            }
        } finally {
            synchronizations.forEach(hook -> logFailure("a hook failed after its transaction had completed",
                () -> hook.afterCompletion(status)));
            resume.run();
        }
    }

    /** Like {@link #complete}, for an outcome that an exception must not hide. */
    void completeAndLogFailure(int status) {
        logFailure("a transaction is committed, but a hook after its commit failed", () -> complete(status));
    }

    /** Spring's own logging would throw for an exception that can't be printed, and skip the remaining hooks. */
    private static void logFailure(String message, Runnable hooks) {
        try {
            hooks.run();
        } catch (Throwable error) {
            LogFactory.getLog("waltz").error(message, Throwables.printable(error));
        }
    }

    /** Clears Spring's transaction state of this thread, and returns the action that restores it. */
    private static Runnable suspendThread() {
        Map<Object, Object> bound = unbindAllExcept(List.of());
        List<TransactionSynchronization> registered = TransactionSynchronizationManager.isSynchronizationActive()
            ? TransactionSynchronizationManager.getSynchronizations() : null;
        boolean wasActive = TransactionSynchronizationManager.isActualTransactionActive();
        boolean wasReadOnly = TransactionSynchronizationManager.isCurrentTransactionReadOnly();
        Integer isolation = TransactionSynchronizationManager.getCurrentTransactionIsolationLevel();
        String name = TransactionSynchronizationManager.getCurrentTransactionName();
        TransactionSynchronizationManager.clear();
        return () -> {
            unbindAllExcept(List.of());
            bound.forEach(TransactionSynchronizationManager::bindResource);
            if (registered != null) {
                TransactionSynchronizationManager.initSynchronization();
                registered.forEach(TransactionSynchronizationManager::registerSynchronization);
            }
            TransactionSynchronizationManager.setActualTransactionActive(wasActive);
            TransactionSynchronizationManager.setCurrentTransactionReadOnly(wasReadOnly);
            TransactionSynchronizationManager.setCurrentTransactionIsolationLevel(isolation);
            TransactionSynchronizationManager.setCurrentTransactionName(name);
        };
    }

    private static Map<Object, Object> unbindAllExcept(Collection<Object> kept) {
        Map<Object, Object> unbound = new HashMap<>(TransactionSynchronizationManager.getResourceMap());
        kept.forEach(unbound::remove);
        unbound.keySet().forEach(TransactionSynchronizationManager::unbindResourceIfPossible);
        return unbound;
    }
}

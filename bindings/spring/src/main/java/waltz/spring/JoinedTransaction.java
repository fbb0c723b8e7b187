package waltz.spring;

import java.util.List;
import java.util.concurrent.Callable;
import org.springframework.core.Ordered;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;
import waltz.spring.SharedConnection.Purpose;

/**
 * A Spring transaction on a {@link SharedConnection}: for one transaction of the log, or for one execution of a
 * decision or handler.
 *
 * <p>The transaction manager runs its whole commit protocol for each transaction of the log, so every hook that can
 * write runs at the same point whatever the size of the batch. Its commit does not reach the database. The hooks that
 * follow a commit or rollback go to {@link DeferredHooks}, because the outcome is not known yet.
 */
final class JoinedTransaction {
    private final PlatformTransactionManager manager;
    private final SharedConnection connection;
    private final DeferredHooks deferred;
    private final TransactionSynchronization own = new OwnHooks();
    private boolean isRolledBack;

    JoinedTransaction(PlatformTransactionManager manager, SharedConnection connection, DeferredHooks deferred) {
        this.manager = manager;
        this.connection = connection;
        this.deferred = deferred;
    }

    /** Runs the application's code in the transaction, on the current thread. */
    <T> T run(Callable<T> code) throws Exception {
        boolean isSnapshot = connection.purpose() != Purpose.APPLY;
        List<Object> earlierResources = List.copyOf(TransactionSynchronizationManager.getResourceMap().keySet());
        // A snapshot is not declared read-only: Hibernate would drop its changes silently, and the database refuses
        // them with an error.
        DefaultTransactionDefinition definition = new DefaultTransactionDefinition();
        definition.setName(isSnapshot ? "waltz.snapshot" : "waltz.apply");
        connection.divertControlCalls(call -> { });
        TransactionStatus status = manager.getTransaction(definition);
        try {
            connection.divertControlCalls(null);
            TransactionSynchronizationManager.registerSynchronization(own);
            PersistenceContexts.bypassSharedCache();
            T value = code.call();
            if (isSnapshot) {
                checkSnapshot();
            } else {
                commit(status);
            }
            return value;
        } finally {
            try {
                if (!status.isCompleted()) {
                    manager.rollback(status);
                }
            } finally {
                connection.divertControlCalls(null);
                deferred.takeResourcesExcept(earlierResources);
            }
        }
    }

    /** Runs all that would write at a commit, so that the database can refuse it. */
    private static void checkSnapshot() {
        PersistenceContexts.flush();
        TransactionSynchronizationUtils.triggerBeforeCommit(false);
        PersistenceContexts.flush();
    }

    private void commit(TransactionStatus status) {
        if (!status.isRollbackOnly()) {
            // Entity listeners may publish events, which would be too late for BEFORE_COMMIT in the manager's flush.
            PersistenceContexts.flush();
            manager.commit(status);
        }
        if (!status.isCompleted() || isRolledBack) {
            throw new UnexpectedRollbackException("apply returned normally, but its transaction is marked "
                + "rollback-only: it caught an exception of JPA or of a @Transactional method, or called "
                + "setRollbackOnly. Nothing was applied. Check for the condition first, or use noRollbackFor");
        }
    }

    private void onControlCall(String name) {
        if (name.equals("commit")) {
            // The manager's own flush may have registered more.
            deferred.takeSynchronizationsExcept(own);
            PersistenceContexts.deferCompletion(deferred);
        }
        isRolledBack |= name.equals("rollback");
    }

    /** Runs before the application's hooks. */
    private final class OwnHooks implements TransactionSynchronization {
        @Override
        public int getOrder() {
            return Ordered.HIGHEST_PRECEDENCE;
        }

        @Override
        public void suspend() {
            throw new IllegalTransactionStateException("can't suspend the transaction of " + connection.purpose()
                + (connection.purpose() == Purpose.APPLY
                    ? ": what is written outside of it would be written again after a retry. "
                    : ": what is read outside of its snapshot is not checked for conflicts. ")
                + "Use the propagation REQUIRED instead of REQUIRES_NEW or NOT_SUPPORTED, and the primary "
                + "transaction manager");
        }

        /** Spring iterates over a copy, so the synchronizations that are taken here still get this call. */
        @Override
        public void beforeCompletion() {
            connection.divertControlCalls(JoinedTransaction.this::onControlCall);
            deferred.takeSynchronizationsExcept(this);
        }
    }
}

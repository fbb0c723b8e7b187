package waltz.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;

/**
 * One attempt of a handler in the mode {@link HandlerMode#SNAPSHOT_UNTIL_WRITE}.
 *
 * <p>The transaction manager has no transaction here, as with the propagation {@code SUPPORTS}. So each of the
 * handler's {@code @Transactional} methods suspends this scope, and commits or rolls back by itself.
 */
final class HandlerScope implements TransactionSynchronization {
    private final SharedConnection snapshot;
    private final DataSource pool;
    private final List<HandlerConnection> connections = new CopyOnWriteArrayList<>();
    /** Null without JPA. */
    private HandlerEntityManagers entityManagers;
    private boolean hasLeftSnapshot;
    private boolean hasTransaction;

    HandlerScope(SharedConnection snapshot, DataSource pool) {
        this.snapshot = snapshot;
        this.pool = pool;
    }

    static boolean supports(PlatformTransactionManager manager) {
        return manager instanceof DataSourceTransactionManager || PersistenceContexts.usesHibernate(manager);
    }

    /** The scope of this thread, or null. */
    static HandlerScope current() {
        SharedConnection shared = SharedConnection.current();
        return shared == null ? null : shared.scope();
    }

    void run(PlatformTransactionManager manager, DeferredHooks deferred, Callable<?> code) throws Exception {
        List<Object> earlierResources = List.copyOf(TransactionSynchronizationManager.getResourceMap().keySet());
        snapshot.setScope(this);
        TransactionSynchronizationManager.initSynchronization();
        try (HandlerEntityManagers jpa =
            PersistenceContexts.usesHibernate(manager) ? new HandlerEntityManagers(manager) : null) {
            entityManagers = jpa;
            TransactionSynchronizationManager.registerSynchronization(this);
            // Spring would otherwise drop the events for transactional listeners silently.
            TransactionSynchronizationManager.setActualTransactionActive(true);
            code.call();
            TransactionSynchronizationUtils.triggerBeforeCommit(false);
            if (jpa != null) {
                jpa.refuseUnsavedChanges(hasLeftSnapshot);
            }
        } finally {
            TransactionSynchronizationUtils.triggerBeforeCompletion();
            deferred.takeSynchronizationsExcept(this);
            TransactionSynchronizationManager.clear();
            deferred.takeResourcesExcept(earlierResources);
            connections.forEach(HandlerConnection::close);
        }
    }

    /** Called before a transaction manager begins one of the handler's own transactions. */
    void beforeBegin(boolean isReadOnly) {
        if (hasTransaction) {
            // REQUIRES_NEW asks for a transaction that is independent of what has been read.
            leaveSnapshot();
        } else if (entityManagers != null) {
            entityManagers.beforeTransaction(!isReadOnly || hasLeftSnapshot);
        }
        hasTransaction = true;
    }

    @Override
    public void resume() {
        hasTransaction = false;
        if (entityManagers != null) {
            entityManagers.afterTransaction(hasLeftSnapshot);
        }
    }

    Connection newConnection() {
        HandlerConnection connection = new HandlerConnection(this, snapshot.newHandle());
        connections.add(connection);
        return connection.proxy;
    }

    void forget(HandlerConnection closed) {
        connections.remove(closed);
    }

    boolean hasLeftSnapshot() {
        return hasLeftSnapshot;
    }

    void beforeWrite() {
        leaveSnapshot();
        if (entityManagers != null && !hasTransaction) {
            entityManagers.detachAll();
        }
    }

    /** Throws if the snapshot was stale, so that nothing that is computed from it gets written. */
    void leaveSnapshot() {
        if (connections.stream().noneMatch(HandlerConnection::readsSnapshot)) {
            snapshot.release();
        }
        hasLeftSnapshot = true;
    }

    /** PostgreSQL refuses all further statements of the snapshot, but the handler may catch the error and go on. */
    void onSnapshotError() {
        hasLeftSnapshot = true;
    }

    Connection borrow() throws SQLException {
        leaveSnapshot();
        connections.forEach(HandlerConnection::returnIfIdle);
        return SharedConnection.outside(pool::getConnection);
    }

    /** Returns the pool's connections, except those of a transaction that has changes. */
    void prepareToWait() {
        if (entityManagers != null) {
            entityManagers.flushTransaction();
            entityManagers.refuseUnsavedChanges(hasLeftSnapshot);
        }
        connections.forEach(HandlerConnection::returnIfIdle);
    }
}

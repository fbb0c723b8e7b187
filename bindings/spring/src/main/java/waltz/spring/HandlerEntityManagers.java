package waltz.spring;

import jakarta.persistence.EntityManager;
import jakarta.persistence.TransactionRequiredException;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import org.hibernate.engine.spi.SessionImplementor;
import org.springframework.orm.jpa.EntityManagerFactoryUtils;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ReflectionUtils;

/**
 * The persistence contexts of a {@link HandlerScope}. Reads share one, as with open-in-view. A transaction that may
 * write gets its own, so that it neither saves nor locks an entity that was loaded before it began. While the handler
 * reads its snapshot, all of them stay open for lazy loading.
 */
final class HandlerEntityManagers implements AutoCloseable {
    /** It is protected, but only this method applies the application's initializer, which may enable filters. */
    private static final Method CREATE =
        ReflectionUtils.findMethod(JpaTransactionManager.class, "createEntityManagerForTransaction");

    private final JpaTransactionManager manager;
    private final List<EntityManager> open = new ArrayList<>();
    private final EntityManager shared;
    private final EntityManagerHolder holder;
    private EntityManager current;

    HandlerEntityManagers(PlatformTransactionManager manager) {
        this.manager = (JpaTransactionManager) manager;
        shared = create();
        current = shared;
        holder = new EntityManagerHolder(shared) {
            @Override
            public EntityManager getEntityManager() {
                return current;
            }
        };
        holder.setSynchronizedWithTransaction(true);
        TransactionSynchronizationManager.bindResource(this.manager.getEntityManagerFactory(), holder);
    }

    void beforeTransaction(boolean needsOwn) {
        current = needsOwn ? create() : shared;
        // The transaction manager ignores a holder that is synchronized.
        holder.setSynchronizedWithTransaction(false);
    }

    void afterTransaction(boolean hasWritten) {
        EntityManager used = current;
        current = shared;
        holder.setSynchronizedWithTransaction(true);
        if (hasWritten) {
            if (used != shared && open.remove(used)) {
                EntityManagerFactoryUtils.closeEntityManager(used);
            }
            detachAll();
        }
    }

    void flushTransaction() {
        if (current.getTransaction().isActive() && current != shared) {
            current.flush();
        }
    }

    /** Makes the next read see what the handler has written. */
    void detachAll() {
        refuseUnsavedChanges(true);
        shared.clear();
    }

    /** A handler that has written may have saved its changed entities through a transaction's own context. */
    void refuseUnsavedChanges(boolean hasWritten) {
        SessionImplementor session = shared.unwrap(SessionImplementor.class);
        if (session.getActionQueue().hasAnyQueuedActions() || (!hasWritten && session.isDirty())) {
            throw new TransactionRequiredException("a job's handler has changed an entity outside of a transaction, so "
                + "the change would be lost. Save it, or change it in a @Transactional method");
        }
    }

    @Override
    public void close() {
        TransactionSynchronizationManager.unbindResourceIfPossible(manager.getEntityManagerFactory());
        open.forEach(EntityManagerFactoryUtils::closeEntityManager);
    }

    private EntityManager create() {
        ReflectionUtils.makeAccessible(CREATE);
        EntityManager created = (EntityManager) ReflectionUtils.invokeMethod(CREATE, manager);
        open.add(created);
        PersistenceContexts.bypassSharedCache(created);
        return created;
    }
}

package waltz.spring;

import jakarta.persistence.EntityManager;
import jakarta.persistence.TransactionRequiredException;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import org.hibernate.FlushMode;
import org.hibernate.Session;
import org.hibernate.Transaction;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.event.spi.EventSource;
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
        shared = withLastingTransaction(create());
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
        if (current != shared && current.getTransaction().isActive()) {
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
        EventSource session = (EventSource) shared.getDelegate();
        if (session.getActionQueue().hasAnyQueuedActions() || (!hasWritten && session.isDirty())) {
            throw new TransactionRequiredException("a job's handler has changed an entity outside of a transaction, so "
                + "the change would be lost. Save it, or change it in a @Transactional method");
        }
    }

    @Override
    public void close() {
        TransactionSynchronizationManager.unbindResourceIfPossible(manager.getEntityManagerFactory());
        try {
            Session session = shared.unwrap(Session.class);
            session.doWork(connection -> connection.setAutoCommit(false));
            session.getTransaction().rollback();
        } finally {
            open.forEach(EntityManagerFactoryUtils::closeEntityManager);
        }
    }

    /**
     * Hibernate closes a session's result streams when its transaction ends. So the shared context has one transaction
     * for the whole attempt, which neither reaches the database nor can be ended by the transaction manager.
     */
    private static EntityManager withLastingTransaction(EntityManager target) {
        SessionImplementor session = target.unwrap(SessionImplementor.class);
        session.setHibernateFlushMode(FlushMode.MANUAL);
        session.beginTransaction();
        session.doWork(connection -> connection.setAutoCommit(true));
        Transaction ignored = ProxyCall.proxy(Transaction.class,
            (self, method, arguments) -> method.getReturnType() == boolean.class ? Boolean.FALSE : null);
        return ProxyCall.proxy(Session.class, (self, method, arguments) ->
            method.getName().equals("getTransaction") ? ignored : new ProxyCall(method, arguments).on(session));
    }

    private EntityManager create() {
        ReflectionUtils.makeAccessible(CREATE);
        EntityManager created = (EntityManager) ReflectionUtils.invokeMethod(CREATE, manager);
        open.add(created);
        PersistenceContexts.bypassSharedCache(created);
        return created;
    }
}

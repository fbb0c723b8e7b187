package waltz.spring;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Set;
import org.springframework.core.Ordered;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import waltz.client.TransactionFramework;
import waltz.client.WaltzClientRuntimeException;

/**
 * A Spring transaction on top of a database transaction that Waltz has opened: a batch or a snapshot. While it lasts,
 * {@link GuardedDataSources} hands out its connection to everything on this thread, including the application's own
 * transaction manager. The manager's calls that control the transaction don't reach the connection.
 */
final class JoinedTransaction implements TransactionFramework.Participant {
    private static final ThreadLocal<JoinedTransaction> CURRENT = new ThreadLocal<>();
    private static final Set<String> CONTROL_CALLS =
        Set.of("commit", "rollback", "setAutoCommit", "setReadOnly", "setTransactionIsolation");

    private final PlatformTransactionManager manager;
    private final String dataSourceName;
    private final boolean isSnapshot;
    private final Connection guarded;
    private final Connection shared;
    private final TransactionStatus status;
    /** Whether the transaction manager is beginning or ending this transaction, so control calls come from it. */
    private boolean isManagerInControl = true;
    /** Null unless a commit has been asked for and has not been attempted yet. */
    private TransactionFramework.Commit pendingCommit;
    private boolean isCommitted;

    /** Begins the Spring transaction on the current thread. */
    JoinedTransaction(PlatformTransactionManager manager, String dataSourceName, Connection guarded,
        boolean isSnapshot) {
        this.manager = manager;
        this.dataSourceName = dataSourceName;
        this.isSnapshot = isSnapshot;
        this.guarded = guarded;
        this.shared = (Connection) Proxy.newProxyInstance(
            getClass().getClassLoader(), new Class<?>[] {Connection.class}, this::intercept);
        // A snapshot is not declared read-only: Hibernate would drop its changes silently, and the database refuses
        // them with an error.
        DefaultTransactionDefinition definition = new DefaultTransactionDefinition();
        definition.setName(isSnapshot ? "waltz.snapshot" : "waltz.apply");
        CURRENT.set(this);
        try {
            status = manager.getTransaction(definition);
        } catch (RuntimeException | Error error) {
            CURRENT.remove();
            throw error;
        }
        try {
            TransactionSynchronizationManager.registerSynchronization(new Hooks());
            PersistenceContexts.bypassSharedCache();
        } catch (RuntimeException | Error error) {
            close();
            throw error;
        }
        isManagerInControl = false;
    }

    /** The transaction of this thread, or null. */
    static JoinedTransaction current() {
        return CURRENT.get();
    }

    /** The name of the bean that the connection is from. */
    String dataSourceName() {
        return dataSourceName;
    }

    boolean isSnapshot() {
        return isSnapshot;
    }

    /** The connection for Spring and the application. Closing it has no effect. */
    Connection connection() {
        return shared;
    }

    /** Writes what JPA has pending and detaches its entities, so that errors belong to the code that just ran. */
    void flush() {
        if (!isSnapshot && status.isRollbackOnly()) {
            throw new UnexpectedRollbackException("apply returned normally, but its transaction is marked "
                + "rollback-only: it caught an exception of JPA or of a @Transactional method, or called "
                + "setRollbackOnly. Nothing was applied. Check for the condition first, or use noRollbackFor");
        }
        PersistenceContexts.flushAndClear();
    }

    @Override
    public void commit(TransactionFramework.Commit commit) {
        pendingCommit = commit;
        manager.commit(status);
    }

    @Override
    public void close() {
        isManagerInControl = true;
        try {
            if (!status.isCompleted()) {
                manager.rollback(status);
            }
        } finally {
            CURRENT.remove();
        }
    }

    private void runPendingCommit() throws SQLException {
        TransactionFramework.Commit commit = pendingCommit;
        pendingCommit = null;
        if (commit != null) {
            commit.run();
            isCommitted = true;
            // Hooks after the commit run once, so they may use connections and transactions of their own.
            CURRENT.remove();
        }
    }

    private Object intercept(Object proxy, Method method, Object[] arguments) throws Throwable {
        String name = method.getName();
        if (name.equals("equals")) {
            return proxy == arguments[0];
        } else if (name.equals("close") || (name.equals("setAutoCommit") && Boolean.FALSE.equals(arguments[0]))) {
            return null;
        } else if (isManagerInControl && CONTROL_CALLS.contains(name)) {
            if (name.equals("commit")) {
                runPendingCommit();
            }
            return null;
        }
        try {
            return method.invoke(guarded, arguments);
        } catch (InvocationTargetException thrown) {
            throw thrown.getCause();
        }
    }

    /** Runs before the application's hooks. */
    private final class Hooks implements TransactionSynchronization {
        @Override
        public int getOrder() {
            return Ordered.HIGHEST_PRECEDENCE;
        }

        @Override
        public void suspend() {
            if (!isCommitted) {
                throw new IllegalTransactionStateException("can't suspend the transaction of a Waltz "
                    + (isSnapshot ? "decision: what is read outside of its snapshot is not checked for conflicts. "
                        : "apply: what is written outside of it would be written again after a retry. ")
                    + "Use the propagation REQUIRED instead of REQUIRES_NEW or NOT_SUPPORTED, and the primary "
                    + "transaction manager");
            }
        }

        @Override
        public void beforeCompletion() {
            isManagerInControl = true;
        }

        /** A lazy connection proxy that has run no statement does not pass the commit on. The mark still needs it. */
        @Override
        public void afterCommit() {
            try {
                runPendingCommit();
            } catch (SQLException error) {
                throw new WaltzClientRuntimeException("can't commit: " + error.getMessage(), error);
            }
        }
    }
}

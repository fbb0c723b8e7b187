package waltz.spring;

import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.NamedBeanHolder;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.CannotCreateTransactionException;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import waltz.client.AbstractClientCallbacksForJDBC;
import waltz.client.Decision;
import waltz.client.JdbcOptions;
import waltz.client.Transaction;
import waltz.client.TransactionBuilder;
import waltz.client.WaltzClientRuntimeException;

/** Runs the application's {@link TransactionApplier} and its decisions in Spring transactions. */
final class SpringCallbacks extends AbstractClientCallbacksForJDBC {
    private final TransactionApplier applier;
    private final PlatformTransactionManager manager;
    private final String dataSourceName;

    SpringCallbacks(TransactionApplier applier, NamedBeanHolder<DataSource> dataSource,
        PlatformTransactionManager manager, WaltzProperties.Database properties) {
        super(dataSource.getBeanInstance(), new JdbcOptions().table(properties.table())
            .createTable(properties.createTable()).retryTimeout(properties.retryTimeout()).skip(properties.skip())
            .framework(connection -> new JoinedTransaction(manager, dataSource.getBeanName(), connection, false)));
        refuseAsync(AopUtils.getTargetClass(applier));
        this.applier = applier;
        this.manager = manager;
        this.dataSourceName = dataSource.getBeanName();
    }

    @Override
    protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
        try {
            applier.apply(transaction);
        } catch (SQLException | RuntimeException error) {
            throw error;
        } catch (Exception error) {
            throw new WaltzClientRuntimeException("can't apply " + transaction + ": " + error, error);
        }
        JoinedTransaction.current().flush();
    }

    @Override
    public void uncaughtException(int partitionId, long transactionId, Throwable exception) {
        applier.onFailure(partitionId, transactionId, exception);
    }

    /** Gives each execution of the decision a snapshot and a persistence context of its own. */
    <T> Decision<T> inSnapshot(Decision<T> decision) {
        return builder -> {
            try (Connection snapshot = openSnapshot(builder);
                JoinedTransaction joined = new JoinedTransaction(manager, dataSourceName, snapshot, true)) {
                T value = decision.decide(builder);
                joined.flush();
                return value;
            }
        };
    }

    /**
     * Makes sure that this thread holds no connection while it waits for work that needs one. Otherwise enough
     * concurrent callers take the whole pool and wait for each other. This throws under any load, so that a test
     * finds the mistake.
     */
    void prepareToWait(String call) {
        if (JoinedTransaction.current() != null) {
            throw new IllegalTransactionStateException("WaltzTemplate." + call + " was called from apply or from a "
                + "decision, which may run several times and would wait for itself. Call it after submit has returned");
        }
        if (!TransactionSynchronizationManager.isActualTransactionActive()) {
            PersistenceContexts.releaseConnections();
            if (!BorrowedConnections.holdsAny(dataSourceName)) {
                return;
            }
        }
        throw new IllegalTransactionStateException("WaltzTemplate." + call + " was called by a thread that has a "
            + "database transaction or connection open. Decisions and apply need connections of their own, so such "
            + "callers can exhaust the pool, and a rollback would not undo the append. Remove @Transactional from the "
            + "calling methods; read inside the decision and write in apply");
    }

    private Connection openSnapshot(TransactionBuilder builder) {
        try {
            return snapshot(builder);
        } catch (SQLException error) {
            throw new CannotCreateTransactionException("can't open a snapshot for a decision in partition "
                + builder.getPartitionId() + ": " + error.getMessage(), error);
        }
    }

    private static void refuseAsync(Class<?> type) {
        Method apply = ClassUtils.getMethod(type, "apply", Transaction.class);
        if (AnnotatedElementUtils.hasAnnotation(type, Async.class)
            || AnnotatedElementUtils.hasAnnotation(apply, Async.class)) {
            throw new IllegalStateException(type.getName() + ".apply is @Async, so the mark would move before the "
                + "transaction is applied. Remove the annotation");
        }
    }
}

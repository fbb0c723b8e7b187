package waltz.spring;

import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import javax.sql.DataSource;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.NamedBeanHolder;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.CannotCreateTransactionException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import waltz.client.AbstractClientCallbacksForJDBC;
import waltz.client.JdbcOptions;
import waltz.client.Throwables;
import waltz.client.Transaction;
import waltz.client.TransactionBuilder;
import waltz.client.WaltzClientRuntimeException;
import waltz.spring.SharedConnection.Purpose;

/** Runs the application's {@link TransactionApplier}, decisions and handlers in Spring transactions. */
final class SpringCallbacks extends AbstractClientCallbacksForJDBC {
    private final TransactionApplier applier;
    private final PlatformTransactionManager manager;
    private final String dataSourceName;
    private final DataSource pool;
    private final HandlerMode handlerMode;
    private final boolean hasTrials;

    SpringCallbacks(TransactionApplier applier, NamedBeanHolder<DataSource> dataSource,
        PlatformTransactionManager manager, WaltzProperties properties) {
        super(dataSource.getBeanInstance(), optionsOf(applier, dataSource.getBeanName(), manager, properties),
            applier instanceof ReadModelApplier it ? it.model() : null);
        refuseAsync(AopUtils.getTargetClass(applier), "apply", Transaction.class);
        if (applier instanceof BatchApplier) {
            refuseAsync(AopUtils.getTargetClass(applier), "applyTogether", List.class);
        }
        this.applier = applier;
        this.manager = manager;
        this.dataSourceName = dataSource.getBeanName();
        this.pool = dataSource.getBeanInstance();
        this.handlerMode = HandlerScope.supports(manager) ? HandlerMode.SNAPSHOT_UNTIL_WRITE : HandlerMode.READ_ONLY;
        this.hasTrials = properties.database().hasTrials(applier instanceof ReadModelApplier);
    }

    private static JdbcOptions optionsOf(TransactionApplier applier, String dataSourceName,
        PlatformTransactionManager manager, WaltzProperties all) {
        WaltzProperties.Database properties = all.database();
        boolean isReadModel = applier instanceof ReadModelApplier;
        JdbcOptions options = properties.jdbcOptions(isReadModel);
        if (all.partitions() != null) {
            options.keyPartitions(all.partitions());
        }
        Set<String> generated = PersistenceContexts.watchGeneratedKeys(manager, properties.generatedColumns());
        boolean generatesKeys = properties.hasTrials(isReadModel) && PersistenceContexts.generatesKeys(manager);
        return options.generatedColumns(generated.toArray(String[]::new))
            .framework(new SpringTransactions(manager, dataSourceName, generatesKeys, generated));
    }

    boolean hasTrials() {
        return hasTrials;
    }

    HandlerMode handlerMode() {
        return handlerMode;
    }

    @Override
    protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
        inBatch(transaction, () -> {
            applier.apply(transaction);
            return null;
        });
    }

    @Override
    protected boolean applyTogether(List<Transaction> transactions, Connection connection) throws SQLException {
        if (!(applier instanceof BatchApplier together)) {
            return false;
        }
        inBatch(transactions.get(0), () -> {
            together.applyTogether(transactions);
            return null;
        });
        return true;
    }

    private static void inBatch(Transaction first, Callable<Void> code) throws SQLException {
        try {
            Batch.current().apply(code);
        } catch (SQLException | RuntimeException error) {
            throw error;
        } catch (Exception error) {
            throw new WaltzClientRuntimeException("can't apply " + first + ": " + Throwables.describe(error), error);
        }
    }

    @Override
    public void uncaughtException(int partitionId, long transactionId, Throwable exception) {
        applier.onFailure(partitionId, transactionId, exception);
    }

    /**
     * Runs a decision or handler with a snapshot and a persistence context of its own. A handler's snapshot opens at
     * its first statement, so one that only calls another system holds no connection.
     */
    <T> T inSnapshot(Purpose purpose, TransactionBuilder builder, DeferredHooks deferred, Callable<T> code)
        throws Exception {
        SharedConnection snapshot = new SharedConnection(dataSourceName, purpose, () -> openSnapshot(builder));
        try {
            if (purpose == Purpose.DECISION) {
                // Another connection does not show the earlier decisions of a trial.
                snapshot.setOtherConnectionListener(() -> builder.computedAt(builder.getHighWaterMark()));
                snapshot.open();
            }
            return new JoinedTransaction(manager, snapshot, deferred).run(code);
        } finally {
            // A stale snapshot replaces the code's exception, which may be the same object.
            snapshot.close();
        }
    }

    /** Runs a handler in the mode {@link HandlerMode#SNAPSHOT_UNTIL_WRITE}. */
    void inSnapshotUntilWrite(TransactionBuilder builder, DeferredHooks deferred, Callable<?> code) throws Exception {
        SharedConnection snapshot = new SharedConnection(dataSourceName, Purpose.JOB, () -> openSnapshot(builder));
        try {
            new HandlerScope(snapshot, pool).run(manager, deferred, code);
        } finally {
            snapshot.close();
        }
    }

    /** Whether this thread runs a listener after a transaction has completed, and has not begun another one. */
    boolean isAfterCompletion() {
        boolean isInTransaction = SharedConnection.current() != null
            || (TransactionSynchronizationManager.isActualTransactionActive()
                && TransactionSynchronizationManager.isSynchronizationActive());
        return !isInTransaction && (Batch.current() != null || CompletionWatcher.isCompleting());
    }

    /**
     * Makes sure that this thread holds no connection while it waits for work that needs one. Otherwise enough
     * concurrent callers take the whole pool and wait for each other. This throws under any load, so that a test
     * finds the mistake.
     */
    void prepareToWait(String call) {
        SharedConnection shared = SharedConnection.current();
        if (shared != null && shared.purpose() != Purpose.JOB) {
            throw CompletionWatcher.refusal(call + " was called from " + shared.purpose() + ", which may run several "
                + "times and would wait for itself. Call it after submit has returned, or in a worker");
        } else if (isAfterCompletion()) {
            throw CompletionWatcher.refusal(call + " was called by a listener after a commit or rollback. It would "
                + "wait for apply, which may need this thread or its connection. Use append or submitAsync there, or "
                + "make the listener @Async");
        } else if (shared != null) {
            if (shared.scope() == null) {
                PersistenceContexts.flush();
            } else {
                shared.scope().prepareToWait();
            }
            shared.release();
        } else if (!TransactionSynchronizationManager.isActualTransactionActive()) {
            PersistenceContexts.releaseConnections();
        }
        if ((shared == null && TransactionSynchronizationManager.isActualTransactionActive())
            || BorrowedConnections.holdsAny(dataSourceName)) {
            throw CompletionWatcher.refusal(call + " was called by a thread that has a database transaction or "
                + "connection open. Decisions and apply need connections of their own, so such callers can exhaust "
                + "the pool, and a rollback would not undo the append. Remove @Transactional from the calling "
                + "methods; read inside the decision and write in apply");
        }
    }

    private Connection openSnapshot(TransactionBuilder builder) {
        try {
            return snapshot(builder);
        } catch (SQLException error) {
            throw new CannotCreateTransactionException("can't open a snapshot of partition "
                + builder.getPartitionId() + ": " + error.getMessage(), error);
        }
    }

    private static void refuseAsync(Class<?> type, String name, Class<?> parameter) {
        Method apply = ClassUtils.getMethod(type, name, parameter);
        if (AnnotatedElementUtils.hasAnnotation(type, Async.class)
            || AnnotatedElementUtils.hasAnnotation(apply, Async.class)) {
            throw new IllegalStateException(type.getName() + "." + name + " is @Async, so the mark would move before "
                + "the transaction is applied. Remove the annotation");
        }
    }
}

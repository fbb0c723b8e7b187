package waltz.spring;

import java.util.ArrayList;
import java.util.List;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;

/**
 * Knows whether a thread is completing one of the application's transactions. Spring only logs the exceptions of
 * {@code AFTER_COMMIT} listeners, so a call that Waltz refuses there is thrown again to the code that committed.
 */
final class CompletionWatcher implements BeanPostProcessor, TransactionExecutionListener {
    /** The outermost transaction that the thread is completing. Its listeners may run further ones. */
    private static final ThreadLocal<Completion> CURRENT = new ThreadLocal<>();

    private static final class Completion {
        private final TransactionExecution transaction;
        private IllegalTransactionStateException refusal;

        Completion(TransactionExecution transaction) {
            this.transaction = transaction;
        }
    }

    static boolean isCompleting() {
        return current() != null;
    }

    /** Returns the exception for a refused call. */
    static IllegalTransactionStateException refusal(String message) {
        IllegalTransactionStateException refusal = new IllegalTransactionStateException(message);
        Completion completion = current();
        if (completion != null) {
            completion.refusal = refusal;
        }
        return refusal;
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String beanName) {
        // Spring Boot adds all listener beans to the managers that it creates.
        if (bean instanceof ConfigurableTransactionManager manager
            && !manager.getTransactionExecutionListeners().contains(this)) {
            List<TransactionExecutionListener> listeners = new ArrayList<>(manager.getTransactionExecutionListeners());
            listeners.add(this);
            manager.setTransactionExecutionListeners(listeners);
        }
        return bean;
    }

    @Override
    public void beforeBegin(TransactionExecution transaction) {
        HandlerScope scope = HandlerScope.current();
        if (scope != null) {
            scope.beforeBegin(transaction.isReadOnly());
        }
    }

    @Override
    public void beforeCommit(TransactionExecution transaction) {
        begin(transaction);
    }

    @Override
    public void beforeRollback(TransactionExecution transaction) {
        begin(transaction);
    }

    @Override
    public void afterCommit(TransactionExecution transaction, Throwable failure) {
        IllegalTransactionStateException refusal = end(transaction);
        if (refusal != null && failure == null) {
            throw new IllegalTransactionStateException("the database transaction is committed, but Waltz has refused "
                + "a call of one of its listeners: " + refusal.getMessage(), refusal);
        }
    }

    @Override
    public void afterRollback(TransactionExecution transaction, Throwable failure) {
        end(transaction);
    }

    private static void begin(TransactionExecution transaction) {
        if (current() == null && SharedConnection.current() == null) {
            CURRENT.set(new Completion(transaction));
        }
    }

    private static IllegalTransactionStateException end(TransactionExecution transaction) {
        Completion completion = CURRENT.get();
        if (completion == null || completion.transaction != transaction) {
            return null;
        }
        CURRENT.remove();
        return completion.refusal;
    }

    /** This listener misses the end of a transaction if an earlier listener throws. */
    private static Completion current() {
        Completion completion = CURRENT.get();
        return completion == null || completion.transaction.isCompleted() ? null : completion;
    }
}

package waltz.spring;

import java.lang.reflect.Method;
import java.util.Objects;
import java.util.stream.Stream;
import org.hibernate.engine.spi.ActionQueue;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.util.ReflectionUtils;

/**
 * Runs a Hibernate session's callbacks for the end of its transaction later than the session would. A session skips
 * them while its queue is marked as shared with another session.
 */
final class HibernateCompletion implements TransactionSynchronization {
    private final ActionQueue queue;

    private HibernateCompletion(ActionQueue queue) {
        this.queue = queue;
    }

    static TransactionSynchronization take(ActionQueue queue) {
        setShared(queue, true);
        return new HibernateCompletion(queue);
    }

    /** The caches are updated before the application's {@code afterCommit} hooks can read them. */
    @Override
    public void afterCommit() {
        run(true);
    }

    /** After a commit, no callbacks are left. */
    @Override
    public void afterCompletion(int status) {
        run(status == STATUS_COMMITTED);
    }

    private void run(boolean isCommitted) {
        setShared(queue, false);
        queue.afterTransactionCompletion(isCommitted);
    }

    /** Hibernate 7 has renamed the accessors, and Spring Boot 3.5 comes with Hibernate 6. */
    private static void setShared(ActionQueue queue, boolean isShared) {
        Method getter = Stream.of("getTransactionCompletionCallbacks", "getTransactionCompletionProcesses")
            .map(name -> ReflectionUtils.findMethod(ActionQueue.class, name)).filter(Objects::nonNull).findFirst()
            .orElseThrow(() -> new IllegalStateException("the starter can't defer the second-level cache and the "
                + "post-commit listeners of this version of Hibernate. Turn them off, or use Hibernate 6 or 7"));
        Method setter = ReflectionUtils.findMethod(
            ActionQueue.class, getter.getName().replaceFirst("get", "set"), getter.getReturnType(), boolean.class);
        ReflectionUtils.invokeMethod(setter, queue, ReflectionUtils.invokeMethod(getter, queue), isShared);
    }
}

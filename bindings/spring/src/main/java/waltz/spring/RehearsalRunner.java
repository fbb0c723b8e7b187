package waltz.spring;

import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.boot.ApplicationArguments;
import org.springframework.boot.ApplicationRunner;
import org.springframework.core.PriorityOrdered;
import waltz.client.Comparison;

/**
 * Rehearses an import in the application's database. Like {@link RebuildRunner}, it then keeps the application from
 * becoming ready until it is stopped, and a failure ends the process with an error.
 */
final class RehearsalRunner implements ApplicationRunner, DisposableBean, PriorityOrdered {
    private final Callable<Comparison> rehearsal;
    private final CountDownLatch stopped = new CountDownLatch(1);

    RehearsalRunner(Callable<Comparison> rehearsal) {
        this.rehearsal = rehearsal;
    }

    @Override
    public void run(ApplicationArguments arguments) throws Exception {
        Comparison comparison = rehearsal.call();
        LogFactory.getLog("waltz").info("the rehearsal has succeeded, so this process can be stopped: " + comparison);
        stopped.await();
    }

    @Override
    public void destroy() {
        stopped.countDown();
    }

    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }
}

package waltz.spring;

import java.util.ArrayList;
import java.util.List;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.context.SmartLifecycle;
import waltz.client.Recurrence;

/**
 * Starts the workers after the beans that their handlers may use, and drains them before those beans stop. It shares
 * its phase with the web server's graceful shutdown, so requests and jobs drain at the same time.
 */
final class WorkersLifecycle implements SmartLifecycle, SmartInitializingSingleton {
    private static final int PHASE = SmartLifecycle.DEFAULT_PHASE - 1024;

    private final WaltzLifecycle lifecycle;
    private final ConfigurableListableBeanFactory beans;
    private final List<Recurrence> schedules = new ArrayList<>();
    private volatile boolean isRunning;

    WorkersLifecycle(WaltzLifecycle lifecycle, ConfigurableListableBeanFactory beans) {
        this.lifecycle = lifecycle;
        this.beans = beans;
    }

    @Override
    public void afterSingletonsInstantiated() {
        if (lifecycle.isRebuild()) {
            return;
        }
        for (WorkerDeclaration declaration : WorkerDeclaration.findAll(beans)) {
            lifecycle.workers().declare(declaration.options(), declaration.handler());
            Recurrence schedule = declaration.schedule();
            if (schedule != null) {
                schedules.add(schedule);
            }
        }
    }

    @Override
    public void start() {
        StarterClient client = lifecycle.client();
        lifecycle.workers().startAll(client);
        // The client registers each schedule's worker, so after a restart the line above has started it.
        while (!schedules.isEmpty()) {
            schedules.get(0).start(client);
            schedules.remove(0);
        }
        isRunning = true;
    }

    @Override
    public void stop() {
        beginStop().run();
    }

    @Override
    public void stop(Runnable callback) {
        WaltzLifecycle.stopInBackground(beginStop(), callback);
    }

    @Override
    public boolean isRunning() {
        return isRunning;
    }

    @Override
    public int getPhase() {
        return PHASE;
    }

    private Runnable beginStop() {
        isRunning = false;
        return lifecycle.workers().stopAll(lifecycle.shutdownTimeout());
    }
}

package waltz.spring;

import java.util.Set;
import java.util.TreeSet;
import org.apache.commons.logging.LogFactory;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.support.AbstractApplicationContext;
import org.springframework.scheduling.config.ScheduledTaskHolder;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalApplicationListener;

/** Finds the application's code that a rebuild or a rehearsal runs although the service runs it too. */
final class RepeatedEffects {
    private static final Set<TransactionPhase> AFTER_COMMIT =
        Set.of(TransactionPhase.AFTER_COMMIT, TransactionPhase.AFTER_COMPLETION);

    private RepeatedEffects() {
    }

    /** The names of the listeners that run after a commit. */
    static Set<String> afterCommitListeners(ApplicationContext context) {
        Set<String> names = new TreeSet<>();
        if (context instanceof AbstractApplicationContext listing) {
            for (ApplicationListener<?> listener : listing.getApplicationListeners()) {
                if (listener instanceof TransactionalApplicationListener<?> transactional
                    && AFTER_COMMIT.contains(transactional.getTransactionPhase())) {
                    names.add(listener.toString());
                }
            }
        }
        return names;
    }

    private static Set<String> scheduledTasks(ApplicationContext context) {
        Set<String> names = new TreeSet<>();
        for (ScheduledTaskHolder holder : context.getBeanProvider(ScheduledTaskHolder.class)) {
            holder.getScheduledTasks().forEach(task -> names.add(task.toString()));
        }
        return names;
    }

    /** Logs a warning that names the scheduled tasks, if there are any. A replay runs no after-commit listeners. */
    static void warnOfScheduledTasks(ApplicationContext context) {
        Set<String> names = scheduledTasks(context);
        if (!names.isEmpty()) {
            LogFactory.getLog("waltz").warn("this process replays the log, and meanwhile runs scheduled tasks on an "
                + "incomplete database. Turn off any of these that have effects: " + String.join(", ", names));
        }
    }

    /** Logs a warning that names the after-commit listeners and scheduled tasks, if there are any. */
    static void warn(ApplicationContext context) {
        Set<String> names = afterCommitListeners(context);
        names.addAll(scheduledTasks(context));
        if (!names.isEmpty()) {
            LogFactory.getLog("waltz").warn("this process applies the log to a second copy. It repeats the "
                + "AFTER_COMMIT listeners of apply for old transactions, and it runs scheduled tasks. Turn off any of "
                + "these that have effects outside the copy: " + String.join(", ", names));
        }
    }
}

package waltz.spring;

import org.springframework.boot.ApplicationArguments;
import org.springframework.boot.ApplicationRunner;
import org.springframework.core.PriorityOrdered;

/**
 * Replays the log into the application's database, and then ends the process. As the first runner, it keeps the
 * application from becoming ready and its own runners from starting, and a failure ends the process with an error.
 */
record ReplayRunner(Runnable replay, Exit exit) implements ApplicationRunner, PriorityOrdered {
    /** Ends the process. A test replaces it with a bean. */
    interface Exit {
        void succeed();
    }

    @Override
    public void run(ApplicationArguments arguments) {
        replay.run();
        exit.succeed();
    }

    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }
}

package waltz.client;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** The state of the jobs whose handlers run. {@link Job} is a record, and can't get another component. */
final class RunningJobs {
    /** Each attempt has its own {@link Transaction} object, so no two attempts are equal. */
    private static final Map<Job, Attempt> ATTEMPTS = new ConcurrentHashMap<>();

    /** The native job whose handler this thread is running, for the native library's rules about writes. */
    static final ScopedValue<Handle> HANDLED = ScopedValue.newInstance();

    private RunningJobs() {
    }

    /** The native object of a job, and the final decision that its handler has set. */
    static final class Attempt {
        /** The subscribed change that the job is for, or null. */
        final Object change;

        private final Handle handle;
        private Decision<?> finalDecision;
        private boolean hasReturned;

        private Attempt(Handle handle, Object change) {
            this.change = change;
            this.handle = handle;
        }

        synchronized void setFinalDecision(Decision<?> decision) {
            if (hasReturned || finalDecision != null) {
                throw new IllegalStateException(
                    "a job has one final decision; call finishWith once, before the handler returns");
            }
            finalDecision = decision;
        }

        /** Notes that the handler has returned, and returns its final decision or null. */
        synchronized Decision<?> endHandler() {
            hasReturned = true;
            return finalDecision;
        }
    }

    static Attempt add(Job job, Handle handle, Object change) {
        Attempt attempt = new Attempt(handle, change);
        ATTEMPTS.put(job, attempt);
        return attempt;
    }

    /** Returns null outside of a handler. */
    static Handle handled() {
        return HANDLED.isBound() ? HANDLED.get() : null;
    }

    static void remove(Job job) {
        ATTEMPTS.remove(job);
    }

    static Handle handleOf(Job job) {
        return attemptOf(job).handle;
    }

    static Attempt attemptOf(Job job) {
        Attempt attempt = ATTEMPTS.get(job);
        if (attempt == null) {
            throw new IllegalStateException("job " + job.id() + " is not running in a worker, so the call would have no"
                + " effect; use the job that the handler was given, before the handler returns");
        }
        return attempt;
    }
}

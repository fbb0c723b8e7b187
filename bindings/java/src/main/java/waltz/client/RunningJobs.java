package waltz.client;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** The native objects of the jobs whose handlers run. {@link Job} is a record, and can't get another component. */
final class RunningJobs {
    /** Each attempt has its own {@link Transaction} object, so no two attempts are equal. */
    private static final Map<Job, Handle> HANDLES = new ConcurrentHashMap<>();

    private RunningJobs() {
    }

    static void add(Job job, Handle handle) {
        HANDLES.put(job, handle);
    }

    static void remove(Job job) {
        HANDLES.remove(job);
    }

    static Handle handleOf(Job job) {
        Handle handle = HANDLES.get(job);
        if (handle == null) {
            throw new IllegalStateException("job " + job.id() + " is not running in a worker, so the call would have no"
                + " effect; use the job that the handler was given, before the handler returns");
        }
        return handle;
    }
}

package waltz.spring.test;

import java.time.Duration;
import java.util.List;
import waltz.client.FailedJob;
import waltz.client.JobFailures;
import waltz.client.TestCluster;
import waltz.spring.WaltzTemplate;

/** Lets a test wait for the application's workers without sleeping. {@link WithTestCluster} provides it as a bean. */
public final class TestJobs {
    private final TestCluster cluster;
    private final WaltzTemplate template;
    private final Duration timeout;

    TestJobs(TestCluster cluster, WaltzTemplate template, Duration timeout) {
        this.cluster = cluster;
        this.template = template;
        this.timeout = timeout;
    }

    /**
     * Returns once all jobs that are due have run, including those that they cause, and their results are applied.
     *
     * @throws waltz.client.RefusedException if a job has failed, or is still due after {@code waltz.timeout}
     */
    public void runDue() {
        runDue(JobFailures.RAISE);
    }

    /** Like {@link #runDue()}, for a test that expects failures. Returns the unfinished failed jobs. */
    public List<FailedJob> runDue(JobFailures failures) {
        return template.client().waitForJobs(timeout, failures);
    }

    /** Runs the jobs that are due, moves the cluster's clock forward, and runs the timers that this makes due. */
    public void advance(Duration time) {
        advance(time, JobFailures.RAISE);
    }

    /** Like {@link #advance(Duration)}, for a test that expects failures. Returns the unfinished failed jobs. */
    public List<FailedJob> advance(Duration time, JobFailures failures) {
        // A job that ran after the step would count the delays of its timers from the new time.
        runDue(failures);
        cluster.advanceClock(time);
        return runDue(failures);
    }
}

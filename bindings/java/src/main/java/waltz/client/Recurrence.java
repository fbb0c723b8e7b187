package waltz.client;

import static java.time.temporal.ChronoUnit.MICROS;

import java.time.Instant;
import java.util.Objects;
import java.util.concurrent.CompletionException;
import java.util.function.UnaryOperator;

/**
 * Appends an event to partition 0 on a schedule, once for all instances of a service. Other workers do the real work,
 * as jobs of that event, so a run that fails does not end the schedule. The event's data is its deadline in ISO 8601.
 * Deadlines that were missed in an outage are made up in order.
 *
 * <p>The schedule is a chain of timers. Its own worker appends each event together with the next timer.
 */
public final class Recurrence implements JobHandler {
    /** The partition that has the timers and events of every schedule. */
    public static final int PARTITION = 0;
    /** The first timer has a condition, so it is safe to send it again after a failover. */
    private static final CallLimits RETRIES = new CallLimits(null, 10);

    private final JobTimer timer;
    private final UnaryOperator<Instant> following;

    /**
     * Describes a schedule.
     *
     * @param name the name of the event, and of the schedule's own worker
     * @param following returns the first deadline after a time
     */
    public Recurrence(String name, UnaryOperator<Instant> following) {
        this.timer = new JobTimer(Objects.requireNonNull(name, "the schedule's name"), "next");
        this.following = Objects.requireNonNull(following, "the function that computes the next deadline");
    }

    /** Starts the schedule's worker, and calls {@link #scheduleFirst}. Every instance calls this when it starts. */
    public Worker start(WaltzClient client) {
        Worker worker = client.worker(options(), this);
        try {
            scheduleFirst(client);
        } catch (RuntimeException error) {
            worker.close();
            throw error;
        }
        return worker;
    }

    /** Returns the options of the schedule's worker, whose handler is this object. */
    public WorkerOptions options() {
        return new WorkerOptions(timer.worker()).concurrency(1);
    }

    /** Schedules the first timer, unless the log has one of this schedule. A pending timer is never trimmed. */
    public void scheduleFirst(WaltzClient client) {
        Match query = Envelopes.query(timer);
        long after = -1;
        while (true) {
            try {
                History found = client.newest(PARTITION, after, query);
                if (found.transactions().isEmpty()) {
                    client.append(PARTITION, RETRIES, timerAfter(Instant.now()).unless(query).at(found.mark())).join();
                }
                return;
            } catch (TrimmedException trimmed) {
                after = trimmed.start;
            } catch (CompletionException failed) {
                if (!(failed.getCause() instanceof ConflictException)) {
                    throw failed.getCause() instanceof RuntimeException cause ? cause : failed;
                }
            }
        }
    }

    @Override
    public void handle(Job job, TransactionBuilder result) {
        String micros = job.transaction().getLabels().get("at");
        // An operator may have resumed the schedule with a delay instead of a time.
        Instant due = micros == null ? job.transaction().getTime() : Instant.EPOCH.plus(Long.parseLong(micros), MICROS);
        result.set(timerAfter(due).followedBy(new Draft(due.toString()).event(timer.worker())));
    }

    private Draft timerAfter(Instant time) {
        Instant next = following.apply(time);
        // Timers store microseconds, so a smaller step would repeat the same deadline for ever.
        if (next == null || !next.truncatedTo(MICROS).isAfter(time)) {
            throw new IllegalArgumentException("the schedule " + timer.worker() + " must return a deadline after "
                + time + ", but returned " + next);
        }
        return timer.at(next, new byte[0]);
    }
}

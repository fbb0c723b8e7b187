package waltz.client;

import static java.time.temporal.ChronoUnit.MICROS;

import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.function.UnaryOperator;

/**
 * Appends an event to partition 0 on a schedule, once for all instances of a service. Other workers do the real work,
 * as jobs of that event, so a run that fails does not end the schedule. The event's data is its deadline in ISO 8601.
 * The log records the definition, and a changed one holds from its deployment on. Instances are immutable.
 */
public final class Recurrence {
    /** The partition that has the timers and events of every schedule. */
    public static final int PARTITION = 0;

    private final String name;
    private final Rule rule;
    private final String zone;
    private final boolean makesUp;

    /** Has either an interval or cron expression as its value, or a function. */
    private record Rule(Object value, boolean isSpring, UnaryOperator<Instant> function) {
    }

    /**
     * Describes a schedule by a function, which may be called several times for each run, also with past times.
     *
     * @param name the name of the event, and of the schedule's own worker
     * @param following returns the first deadline after a time
     */
    public Recurrence(String name, UnaryOperator<Instant> following) {
        this(name, new Rule(null, false, Objects.requireNonNull(following, "the deadline function")), null, true);
    }

    private Recurrence(String name, Rule rule, String zone, boolean makesUp) {
        this.name = Objects.requireNonNull(name, "the schedule's name");
        this.rule = rule;
        this.zone = zone;
        this.makesUp = makesUp;
        if (rule.function == null) {
            next(Instant.now());
        }
    }

    /** Runs at each multiple of an interval, counted from 1970 in UTC. */
    public static Recurrence every(String name, Duration interval) {
        return new Recurrence(name, new Rule(Objects.requireNonNull(interval, "interval"), false, null), null, true);
    }

    /**
     * Runs at the times of a cron expression: five fields, six with the seconds first, or a name such as
     * {@code @daily}. If it sets both the day of the month and the day of the week, either has to match.
     */
    public static Recurrence cron(String name, String cron) {
        return new Recurrence(name, new Rule(Objects.requireNonNull(cron, "cron"), false, null), null, true);
    }

    /** Like {@link #cron}, with the syntax of Spring's {@code CronExpression}, in which both days have to match. */
    public static Recurrence springCron(String name, String cron) {
        return new Recurrence(name, new Rule(Objects.requireNonNull(cron, "cron"), true, null), null, true);
    }

    /** Returns a copy whose cron expression is in this time zone; UTC by default. */
    public Recurrence withZone(ZoneId id) {
        ZoneId normalized = id.normalized();
        return new Recurrence(name, rule, normalized.equals(ZoneOffset.UTC) ? "UTC" : normalized.getId(), makesUp);
    }

    /** Returns a copy that runs each deadline that an outage has missed, as by default, or only the first. */
    public Recurrence withMakeUp(boolean makeUp) {
        return new Recurrence(name, rule, zone, makeUp);
    }

    /** Returns the name of the event, and of the schedule's own worker. */
    public String name() {
        return name;
    }

    /** Returns the first deadline after a time. It needs no cluster. */
    public Instant next(Instant time) {
        Instant answer = rule.function == null ? null : rule.function.apply(time);
        return instantOf(Native.LIBRARY.ask("next_deadline", since1970(time), since1970(answer), parts()));
    }

    /** Declares the schedule and runs it. Every instance calls this when it starts. */
    public Worker start(WaltzClient client) {
        WorkerOptions options = new WorkerOptions(name).concurrency(1);
        options.schedule = this;
        // The native library handles the schedule's timer, so the handler gets no jobs.
        return client.worker(options, (job, result) -> { });
    }

    /** Returns the native schedule once it is declared. Until then, the function runs on the calling thread. */
    Handle open(Handle client) {
        Handle schedule = (Handle) client.ask("schedule", parts());
        Throwable failure = null;
        try {
            while (schedule.ask("open") instanceof List<?> question) {
                failure = answer(question);
            }
            return schedule;
        } catch (RuntimeException error) {
            schedule.release();
            throw error instanceof IllegalArgumentException && failure instanceof RuntimeException own ? own : error;
        }
    }

    /** Calls the function for the native library until the schedule is closed. */
    void serve(Handle runner) {
        try {
            while (Completions.nextOf(runner, Request.of("next")) instanceof List<?> question) {
                answer(question);
            }
        } finally {
            runner.release();
        }
    }

    /** Returns the function's exception, or null. */
    private Throwable answer(List<?> question) {
        Handle asker = (Handle) question.get(1);
        try {
            asker.answer(Request.of("deadline", since1970(next(instantOf(question.get(0))))));
            return null;
        } catch (Throwable error) {
            asker.fail(error, 0);
            return error;
        }
    }

    private List<Object> parts() {
        return Arrays.asList(name, rule.value, rule.isSpring, zone, makesUp, PARTITION, true);
    }

    private static Duration since1970(Instant time) {
        return time == null ? null : Duration.between(Instant.EPOCH, time);
    }

    private static Instant instantOf(Object micros) {
        return Instant.EPOCH.plus((Long) micros, MICROS);
    }
}

package waltz.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.core.annotation.AliasFor;

/**
 * Makes a bean's method the handler of a worker, which starts and stops with the application context. The method
 * returns {@code void}, and takes any of {@link waltz.client.Job}, {@link waltz.client.Transaction} and
 * {@link waltz.client.TransactionBuilder}. It is called through the bean's proxies, and reads a snapshot.
 *
 * <p>Every text may contain {@code ${...}} placeholders. An empty one leaves the default of
 * {@link waltz.client.WorkerOptions}. Durations are written as in properties, such as {@code 500ms} or {@code 2m}.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface WaltzWorker {
    /** The same as {@link #name}. */
    @AliasFor("name")
    String value() default "";

    /** The worker's name, which is required. The log keeps the worker's state under it, so never change it. */
    @AliasFor("value")
    String name() default "";

    /** The events that are jobs, besides the worker's timers and messages. A placeholder may list several. */
    String[] events() default {};

    /**
     * The class of the {@link waltz.client.EntityType} bean whose changes are jobs, or the state of such a
     * {@link waltz.client.TypedEntity} bean. It needs {@link #partitions}. See {@link waltz.client.Job#change}.
     */
    Class<?> entities() default void.class;

    /** The number of partitions of the {@link #entities}. */
    String partitions() default "";

    /** The types of the changes of {@link #entities} that are jobs; all by default. */
    Class<?>[] changes() default {};

    /**
     * Makes this a recurring job, which runs once for all instances at each time of a Spring cron expression. Its
     * transaction has the event {@code NAME-schedule}, and the time as its data.
     */
    String cron() default "";

    /** The time zone of {@link #cron}; UTC by default. */
    String zone() default "";

    /** Whether each time of {@link #cron} that an outage has missed gets a run. Otherwise only the first does. */
    boolean makeUp() default true;

    /** The label, tag or JSON field that orders jobs. */
    String key() default "";

    /** The version of the events and the key. */
    String version() default "";

    /**
     * Where a new worker starts: {@code beginning}, {@code end}, or a time such as {@code 2026-01-01T00:00:00Z}. It is
     * required if the log already has events of the worker. An existing worker ignores it.
     */
    String start() default "";

    /** How many threads of this process run the method. */
    String concurrency() default "";

    /** How many failed attempts park a job. */
    String attempts() default "";

    /**
     * Names the method of the same bean that ends a job whose attempts are used up. It may also take a
     * {@link waltz.client.Exhaustion}, and runs without a snapshot.
     */
    String onExhausted() default "";

    /** The wait before the first retry. */
    String backoff() default "";

    /** The longest wait before a retry. */
    String maxBackoff() default "";

    /** How long an attempt may take. */
    String timeout() default "";

    /** How long a silent process keeps its jobs. */
    String lease() default "";

    /** False has the effect of {@link WaltzTemplate#withoutSnapshot}. */
    boolean snapshot() default true;

    /** False has the effect of {@link waltz.client.WorkerOptions#readsNoRows}, and leaves out all snapshots. */
    boolean readsRows() default true;
}

package waltz.spring;

import java.lang.reflect.Method;
import java.time.DateTimeException;
import java.time.Instant;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.beans.factory.FactoryBean;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.util.ClassUtils;
import waltz.client.EntityType;
import waltz.client.JobHandler;
import waltz.client.Recurrence;
import waltz.client.WorkerOptions;

/** The worker that a {@link WaltzWorker} annotation describes. */
final class WorkerDeclaration {
    private static final String SCHEDULE_SUFFIX = "-schedule";

    private final ConfigurableListableBeanFactory beans;
    private final List<String> events = new ArrayList<>();
    private final JobHandler handler;
    private WorkerOptions options;
    private ZoneId zone = ZoneId.of("UTC");
    private Recurrence schedule;

    private WorkerDeclaration(ConfigurableListableBeanFactory beans, WaltzWorker annotation, WorkerMethod method) {
        this.beans = beans;
        this.handler = new SnapshotHandler.WithMode(
            method, annotation.snapshot() ? HandlerMode.READ_ONLY : HandlerMode.WITHOUT_SNAPSHOT);
        read("name", annotation.name(), text -> options = new WorkerOptions(text));
        if (options == null) {
            throw new IllegalArgumentException("it has no name. The log keeps the worker's state under that name");
        }
        for (String event : annotation.events()) {
            read("events", event, text -> events.addAll(
                event.contains("${") ? Arrays.asList(text.split("\\s*,\\s*")) : List.of(text)));
        }
        read("zone", annotation.zone(), text -> zone = ZoneId.of(text));
        read("cron", annotation.cron(), text -> recur(text, annotation.makeUp()));
        if (!events.isEmpty()) {
            options.events(events.toArray(String[]::new));
        }
        read("key", annotation.key(), options::key);
        read("version", annotation.version(), text -> options.version(Integer.parseInt(text)));
        read("start", annotation.start(), this::startAt);
        read("concurrency", annotation.concurrency(), text -> options.concurrency(Integer.parseInt(text)));
        read("attempts", annotation.attempts(), text -> options.attempts(Integer.parseInt(text)));
        read("backoff", annotation.backoff(), text -> options.backoff(DurationStyle.detectAndParse(text)));
        read("maxBackoff", annotation.maxBackoff(), text -> options.maxBackoff(DurationStyle.detectAndParse(text)));
        read("timeout", annotation.timeout(), text -> options.timeout(DurationStyle.detectAndParse(text)));
        read("lease", annotation.lease(), text -> options.lease(DurationStyle.detectAndParse(text)));
        read("onExhausted", annotation.onExhausted(), text -> options.onExhausted(method.sibling(text)));
        if (!annotation.readsRows()) {
            options.readsNoRows();
        }
        subscribe(annotation);
    }

    /** Finds the annotated methods of all beans. A lazy bean that has one is created. */
    static List<WorkerDeclaration> findAll(ConfigurableListableBeanFactory beans) {
        List<WorkerDeclaration> found = new ArrayList<>();
        Map<String, String> placesByName = new HashMap<>();
        for (String beanName : beans.getBeanNamesForType(Object.class)) {
            annotatedMethods(beans, beanName).forEach((method, annotation) -> {
                String place = ClassUtils.getQualifiedMethodName(method) + " of the bean '" + beanName + "'";
                Object bean = beans.getBean(beanName);
                try {
                    WorkerDeclaration one = new WorkerDeclaration(beans, annotation, new WorkerMethod(bean, method));
                    claim(placesByName, one.options.name(), place);
                    if (one.schedule != null) {
                        claim(placesByName, one.schedule.name(), place);
                    }
                    found.add(one);
                } catch (IllegalArgumentException error) {
                    throw new IllegalStateException(
                        "the @WaltzWorker " + place + " is invalid: " + error.getMessage(), error);
                }
            });
        }
        return found;
    }

    WorkerOptions options() {
        return options;
    }

    JobHandler handler() {
        return handler;
    }

    /** Null unless the job is recurring. */
    Recurrence schedule() {
        return schedule;
    }

    private static Map<Method, WaltzWorker> annotatedMethods(ConfigurableListableBeanFactory beans, String beanName) {
        Object instance = beans.getSingleton(beanName);
        Class<?> type = instance == null || instance instanceof FactoryBean<?>
            ? AutoProxyUtils.determineTargetClass(beans, beanName) : AopProxyUtils.ultimateTargetClass(instance);
        if (type == null || ScopedProxyUtils.isScopedTarget(beanName)
            || !AnnotationUtils.isCandidateClass(type, WaltzWorker.class)) {
            return Map.of();
        }
        try {
            return MethodIntrospector.selectMethods(type, (MethodIntrospector.MetadataLookup<WaltzWorker>)
                method -> AnnotatedElementUtils.findMergedAnnotation(method, WaltzWorker.class));
        } catch (IllegalStateException unreadable) {
            // A library's bean may have methods for an optional dependency that is absent.
            if (unreadable.getCause() instanceof NoClassDefFoundError) {
                return Map.of();
            }
            throw unreadable;
        }
    }

    private static void claim(Map<String, String> placesByName, String name, String place) {
        String other = placesByName.putIfAbsent(name, place);
        if (other != null) {
            throw new IllegalArgumentException("the name '" + name + "' is also used by " + other
                + ". A worker has one method, so give each its own name");
        }
    }

    /** Passes an attribute to the setter, with its placeholders resolved, unless it is empty. */
    private void read(String attribute, String raw, Consumer<String> setter) {
        try {
            String text = beans.resolveEmbeddedValue(raw);
            if (text != null && text.contains("${")) {
                throw new IllegalArgumentException("no property has that name");
            } else if (text != null && !text.isBlank()) {
                setter.accept(text.strip());
            }
        } catch (IllegalArgumentException | DateTimeException error) {
            throw new IllegalArgumentException(
                "can't use " + attribute + " = \"" + raw + "\": " + error.getMessage(), error);
        }
    }

    private void subscribe(WaltzWorker annotation) {
        if (annotation.entities() == void.class && annotation.changes().length == 0) {
            return;
        }
        List<?> found = beans.getBeanProvider(EntityType.class).stream()
            .filter(bean -> annotation.entities().isAssignableFrom(StarterClient.classOf(bean))).toList();
        if (found.size() != 1) {
            throw new IllegalArgumentException("its entities must be the class of exactly one EntityType bean, or the "
                + "state of exactly one TypedEntity bean");
        }
        EntityType<?, ?> type = (EntityType<?, ?>) found.get(0);
        List<Integer> partitions = new ArrayList<>();
        read("partitions", annotation.partitions(), text -> partitions.add(Integer.parseInt(text)));
        if (partitions.isEmpty()) {
            throw new IllegalArgumentException("it has entities, but not their number of partitions");
        }
        options.changes(
            client -> ((StarterClient) client).sharedEntities(type, partitions.get(0)), List.of(annotation.changes()));
    }

    private void startAt(String text) {
        switch (text) {
            case "beginning" -> options.startAtBeginning();
            case "end" -> options.startAtEnd();
            default -> options.startAt(Instant.parse(text));
        }
    }

    private void recur(String cron, boolean makeUp) {
        String name = options.name() + SCHEDULE_SUFFIX;
        schedule = Recurrence.springCron(name, cron).withZone(zone).withMakeUp(makeUp);
        events.add(name);
    }
}

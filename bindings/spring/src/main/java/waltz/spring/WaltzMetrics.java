package waltz.spring;

import io.micrometer.core.instrument.FunctionCounter;
import io.micrometer.core.instrument.FunctionTimer;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Tags;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.commons.logging.LogFactory;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;
import waltz.client.Metric;

/**
 * Copies the client's metrics to Micrometer once a second. Polling is needed because the meters of a partition appear
 * only when it is mounted, and Micrometer has no hook before a scrape.
 */
final class WaltzMetrics implements MeterBinder, AutoCloseable {
    private final WaltzLifecycle lifecycle;
    private final ScheduledExecutorService poller;

    WaltzMetrics(WaltzLifecycle lifecycle) {
        this.lifecycle = lifecycle;
        CustomizableThreadFactory threads = new CustomizableThreadFactory("waltz-metrics-");
        threads.setDaemon(true);
        this.poller = Executors.newSingleThreadScheduledExecutor(threads);
    }

    @Override
    public void bindTo(MeterRegistry registry) {
        poller.scheduleWithFixedDelay(new Meters(registry)::refresh, 0, 1, TimeUnit.SECONDS);
    }

    @Override
    public void close() {
        poller.shutdownNow();
    }

    private record Series(String name, Map<String, String> labels) {
    }

    /** The meters in one registry. They read the latest sample of their series. */
    private final class Meters {
        private final MeterRegistry registry;
        private final Map<Series, AtomicReference<Metric.Sample>> latest = new HashMap<>();

        Meters(MeterRegistry registry) {
            this.registry = registry;
        }

        void refresh() {
            StarterClient client = lifecycle.clientIfRunning();
            if (client == null) {
                return;
            }
            try {
                for (Metric metric : client.getMetrics()) {
                    for (Metric.Sample sample : metric.samples()) {
                        Series series = new Series(metric.name(), sample.labels());
                        latest.computeIfAbsent(series, absent -> register(metric, sample)).set(sample);
                    }
                }
            } catch (RuntimeException error) {
                // The executor would otherwise stop polling without a word.
                LogFactory.getLog("waltz").warn("can't copy the client's metrics to Micrometer", error);
            }
        }

        /** The Prometheus registry adds the suffixes again, so the names there are those of the other languages. */
        private AtomicReference<Metric.Sample> register(Metric metric, Metric.Sample first) {
            AtomicReference<Metric.Sample> sample = new AtomicReference<>(first);
            String name = metric.name().replaceFirst("_(total|seconds)$", "").replace('_', '.');
            Tags tags = Tags.empty();
            for (Map.Entry<String, String> label : first.labels().entrySet()) {
                tags = tags.and(label.getKey(), label.getValue());
            }
            if (metric.kind() == Metric.Kind.COUNTER) {
                FunctionCounter.builder(name, sample, it -> it.get().value())
                    .description(metric.description()).tags(tags).register(registry);
            } else if (metric.kind() == Metric.Kind.GAUGE) {
                Gauge.builder(name, sample, it -> it.get().value())
                    .description(metric.description()).tags(tags).register(registry);
            } else {
                FunctionTimer.builder(name, sample, it -> it.get().value(), it -> it.get().sumSeconds(),
                    TimeUnit.SECONDS).description(metric.description()).tags(tags).register(registry);
            }
            return sample;
        }
    }
}

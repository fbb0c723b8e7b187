package waltz.spring;

import io.micrometer.core.instrument.binder.MeterBinder;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.propagation.Propagator;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.AutowireCapableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBooleanProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import org.springframework.transaction.PlatformTransactionManager;
import waltz.client.Tracing;
import waltz.client.WaltzClientConfig;

/** Creates the {@link WaltzTemplate} and its client from the {@link WaltzProperties}. */
@AutoConfiguration
@ConditionalOnBooleanProperty(name = "waltz.enabled", matchIfMissing = true)
@EnableConfigurationProperties(WaltzProperties.class)
public final class WaltzAutoConfiguration {
    WaltzAutoConfiguration() {
    }

    /** A post-processor is created before the properties bean, so it binds its properties itself. */
    @Bean
    static GuardedDataSources waltzGuardedDataSources(Environment environment) {
        return new GuardedDataSources(
            Binder.get(environment).bindOrCreate("waltz.database", WaltzProperties.Database.class)
                .unguardedDataSources());
    }

    @Bean
    WaltzLifecycle waltzLifecycle(WaltzProperties properties, AutowireCapableBeanFactory beans) {
        Supplier<WaltzClientConfig> config = () -> {
            WaltzClientConfig settings =
                beans.getBeanProvider(WaltzClientConfig.class).getIfAvailable(properties::clientConfig);
            Tracing tracing = beans.getBeanProvider(Tracing.class).getIfAvailable();
            return tracing == null ? settings : settings.withTracing(tracing);
        };
        Supplier<SpringCallbacks> callbacks = () -> {
            TransactionApplier applier = beans.getBeanProvider(TransactionApplier.class).getIfAvailable();
            return applier == null ? null : new SpringCallbacks(applier, beans.resolveNamedBean(DataSource.class),
                beans.getBean(PlatformTransactionManager.class), properties.database());
        };
        return new WaltzLifecycle(config, callbacks);
    }

    @Bean
    WaltzTemplate waltzTemplate(WaltzLifecycle lifecycle, WaltzProperties properties) {
        return new WaltzTemplate(lifecycle, properties);
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(HealthIndicator.class)
    static class HealthConfiguration {
        @Bean
        @ConditionalOnEnabledHealthIndicator("waltz")
        @ConditionalOnMissingBean(name = "waltzHealthIndicator")
        HealthIndicator waltzHealthIndicator(WaltzLifecycle lifecycle) {
            return new WaltzHealthIndicator(lifecycle);
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(MeterBinder.class)
    static class MetricsConfiguration {
        @Bean
        WaltzMetrics waltzMetrics(WaltzLifecycle lifecycle) {
            return new WaltzMetrics(lifecycle);
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(Tracer.class)
    static class TracingConfiguration {
        @Bean
        @ConditionalOnMissingBean
        Tracing waltzTracing(ObjectProvider<Tracer> tracer, ObjectProvider<Propagator> propagator) {
            return new MicrometerTracing(
                tracer.getIfAvailable(() -> Tracer.NOOP), propagator.getIfAvailable(() -> Propagator.NOOP));
        }
    }
}

package waltz.spring;

import io.micrometer.core.instrument.binder.MeterBinder;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.propagation.Propagator;
import java.time.Duration;
import javax.sql.DataSource;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.AutowireCapableBeanFactory;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.BeanDefinitionRegistryPostProcessor;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.availability.ApplicationAvailabilityAutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBooleanProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnExpression;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.availability.ApplicationAvailability;
import org.springframework.boot.availability.ApplicationAvailabilityBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.sql.init.dependency.DependsOnDatabaseInitialization;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;
import org.springframework.scheduling.config.TaskManagementConfigUtils;
import org.springframework.transaction.PlatformTransactionManager;
import waltz.client.ReadModel;
import waltz.client.Rebuild;
import waltz.client.TestChecks;
import waltz.client.Tracing;
import waltz.client.Vault;
import waltz.client.VaultKeyStore;
import waltz.client.WaltzClientConfig;

/** Creates the {@link WaltzTemplate}, its client, the workers and the vault from the {@link WaltzProperties}. */
@AutoConfiguration(before = ApplicationAvailabilityAutoConfiguration.class)
@ConditionalOnBooleanProperty(name = "waltz.enabled", matchIfMissing = true)
@EnableConfigurationProperties(WaltzProperties.class)
public final class WaltzAutoConfiguration {
    private static final Duration DEFAULT_SHUTDOWN_TIMEOUT = Duration.ofSeconds(30);

    WaltzAutoConfiguration() {
    }

    /** A post-processor is created before the properties bean, so it binds its properties itself. */
    @Bean
    static GuardedDataSources waltzGuardedDataSources(Environment environment) {
        // Spring ignores an unknown property in the environment, and handlers would silently run in another mode.
        if (environment.containsProperty("waltz.database.handlers")) {
            throw new IllegalArgumentException("waltz.database.handlers no longer exists, so remove it. In place of "
                + "without-snapshot, wrap each handler in WaltzTemplate.withoutSnapshot. In place of read-only, make "
                + "each handler a @WaltzWorker method");
        }
        return new GuardedDataSources(
            Binder.get(environment).bindOrCreate("waltz.database", WaltzProperties.Database.class));
    }

    /** A rebuild runs no {@code @Scheduled} methods. They would repeat the service's work, on an incomplete copy. */
    @Bean
    static BeanDefinitionRegistryPostProcessor waltzSchedulingRemover(Environment environment) {
        return registry -> {
            String scheduling = TaskManagementConfigUtils.SCHEDULED_ANNOTATION_PROCESSOR_BEAN_NAME;
            if (registry.containsBeanDefinition(scheduling)
                && Binder.get(environment).bindOrCreate("waltz.rebuild", WaltzProperties.Copy.class).isRequested()) {
                registry.removeBeanDefinition(scheduling);
            }
        };
    }

    @Bean
    static CompletionWatcher waltzCompletionWatcher() {
        return new CompletionWatcher();
    }

    @Bean
    WaltzLifecycle waltzLifecycle(WaltzProperties properties, AutowireCapableBeanFactory beans,
        ApplicationContext context) {
        boolean isRebuild = properties.rebuild().isRequested();
        Duration shutdownTimeout = Binder.get(context.getEnvironment())
            .bind("spring.lifecycle.timeout-per-shutdown-phase", Duration.class).orElse(DEFAULT_SHUTDOWN_TIMEOUT);
        return new WaltzLifecycle(() -> clientConfig(properties, beans),
            () -> isRebuild ? null : callbacks(properties, beans), shutdownTimeout, isRebuild);
    }

    @Bean
    @ConditionalOnProperty("waltz.rebuild.name")
    RebuildRunner waltzRebuildRunner(WaltzProperties properties, AutowireCapableBeanFactory beans) {
        String name = properties.rebuild().name();
        return new RebuildRunner(properties.rebuild().compare(), () -> {
            SpringCallbacks callbacks = callbacks(properties, beans);
            if (callbacks == null) {
                throw new IllegalStateException("waltz.rebuild.name is set, but there is no TransactionApplier bean");
            }
            if (!properties.rebuild().adopt() && !properties.database().skipImports().isEmpty()) {
                throw new IllegalStateException("a new copy would lack the rows of the imports in "
                    + "waltz.database.skip-imports. Clear that property for the rebuild");
            }
            WaltzClientConfig config = clientConfig(properties, beans);
            return properties.rebuild().adopt() ? Rebuild.adopt(name, callbacks, config)
                : Rebuild.start(name, callbacks, config);
        });
    }

    @Bean
    @ConditionalOnProperty("waltz.rebuild.rehearse")
    RehearsalRunner waltzRehearsalRunner(WaltzProperties properties, AutowireCapableBeanFactory beans) {
        return new RehearsalRunner(() -> {
            SpringCallbacks copy = callbacks(properties, beans);
            if (copy == null) {
                throw new IllegalStateException("a rehearsal needs a TransactionApplier bean");
            }
            ImportSource source = beans.getBean(properties.rebuild().rehearse(), ImportSource.class);
            ServingDatabase original = new ServingDatabase(properties.rebuild().compare());
            return original.rehearse(source, copy, clientConfig(properties, beans));
        });
    }

    @Bean
    @ConditionalOnBooleanProperty("waltz.rebuild.replay")
    ReplayRunner waltzReplayRunner(WaltzProperties properties, AutowireCapableBeanFactory beans,
        ApplicationContext context, ObjectProvider<ReplayRunner.Exit> exit) {
        Runnable replay = () -> {
            SpringCallbacks callbacks = callbacks(properties, beans);
            if (callbacks == null) {
                throw new IllegalStateException("waltz.rebuild.replay is set, but there is no TransactionApplier bean");
            }
            boolean adopts = properties.rebuild().adopt();
            Rebuild.replay(callbacks, clientConfig(properties, beans), adopts, LogFactory.getLog("waltz")::info);
        };
        return new ReplayRunner(replay, exit.getIfAvailable(() -> () -> System.exit(SpringApplication.exit(context))));
    }

    private static WaltzClientConfig clientConfig(WaltzProperties properties, AutowireCapableBeanFactory beans) {
        String application = beans.getBean(Environment.class).getProperty("spring.application.name");
        WaltzClientConfig settings =
            beans.getBeanProvider(WaltzClientConfig.class).getIfAvailable(() -> properties.clientConfig(application));
        TestChecks checks = beans.getBeanProvider(TestChecks.class).getIfAvailable();
        if (checks != null) {
            settings = settings.withChecks(checks);
        }
        Tracing tracing = beans.getBeanProvider(Tracing.class).getIfAvailable();
        return tracing == null ? settings : settings.withTracing(tracing);
    }

    /** Null if the application has neither an applier nor a read model. */
    private static SpringCallbacks callbacks(WaltzProperties properties, AutowireCapableBeanFactory beans) {
        TransactionApplier applier = beans.getBeanProvider(TransactionApplier.class).getIfAvailable();
        ReadModel model = beans.getBeanProvider(ReadModel.class).orderedStream().reduce(ReadModel::and).orElse(null);
        if (model != null) {
            if (applier != null) {
                throw new IllegalStateException("the application has a TransactionApplier bean and a ReadModel bean, "
                    + "but one database can only have one of them. Move the other to a separate application");
            }
            applier = new ReadModelApplier(model, beans.getBean(DataSource.class));
        }
        return applier == null ? null : new SpringCallbacks(applier, beans.resolveNamedBean(DataSource.class),
            beans.getBean(PlatformTransactionManager.class), properties);
    }

    @Bean
    WorkersLifecycle waltzWorkersLifecycle(WaltzLifecycle lifecycle, ConfigurableListableBeanFactory beans) {
        return new WorkersLifecycle(lifecycle, beans);
    }

    @Bean
    @ConditionalOnMissingBean(ApplicationAvailability.class)
    ApplicationAvailabilityBean applicationAvailability(WaltzLifecycle lifecycle) {
        return new WaltzAvailability(lifecycle);
    }

    @Bean
    WaltzTemplate waltzTemplate(WaltzLifecycle lifecycle, WaltzProperties properties) {
        return new WaltzTemplate(lifecycle, properties);
    }

    /** If the keys share the application's database, Flyway would refuse a schema that has their table already. */
    @Bean
    @DependsOnDatabaseInitialization
    @ConditionalOnProperty("waltz.vault.url")
    @ConditionalOnMissingBean(VaultKeyStore.class)
    KeyDatabase waltzKeyStore(WaltzProperties properties) throws Exception {
        return new KeyDatabase(properties.vault());
    }

    /** It is lazy, so only an application that uses it needs a key store. */
    @Bean
    @Lazy
    @ConditionalOnMissingBean
    Vault waltzVault(WaltzTemplate template, ObjectProvider<VaultKeyStore> keys) {
        return new StarterVault(template, keys.getIfAvailable(() -> {
            throw new IllegalStateException("the Vault needs a key store: set waltz.vault.url to the JDBC URL of a "
                + "database that is never rebuilt from the log, or define a VaultKeyStore bean");
        }));
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = Boot3HealthIndicator.TYPE)
    static class Boot3HealthConfiguration {
        @Bean
        @ConditionalOnExpression("${management.health.waltz.enabled:${management.health.defaults.enabled:true}}")
        @ConditionalOnMissingBean(name = "waltzHealthIndicator")
        Boot3HealthIndicator waltzHealthIndicator(WaltzLifecycle lifecycle) {
            return new Boot3HealthIndicator(lifecycle);
        }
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

package waltz.spring.test;

import java.util.List;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.test.context.TestContextAnnotationUtils;
import waltz.spring.WaltzAutoConfiguration;

/** Keeps a test's context away from the cluster that the application's settings name, unless the test asks for it. */
final class RealClusterGuardFactory implements ContextCustomizerFactory {
    @Override
    public ContextCustomizer createContextCustomizer(Class<?> testClass,
        List<ContextConfigurationAttributes> configuration) {
        return TestContextAnnotationUtils.hasAnnotation(testClass, WithRealCluster.class) ? null : new Guard();
    }

    /** All instances are equal, so test classes still share their contexts. */
    private record Guard() implements ContextCustomizer {
        @Override
        public void customizeContext(ConfigurableApplicationContext context, MergedContextConfiguration merged) {
            context.addBeanFactoryPostProcessor(beans -> {
                if (beans.getBeanNamesForType(WaltzAutoConfiguration.class, true, false).length > 0
                    && beans.getBeanNamesForType(TestClusterConfiguration.class, true, false).length == 0) {
                    throw new IllegalStateException(merged.getTestClass().getName() + " would append to the real log, "
                        + "and take its jobs. Add @WithTestCluster to it, or @WithRealCluster if the nodes exist only "
                        + "for tests");
                }
            });
        }
    }
}

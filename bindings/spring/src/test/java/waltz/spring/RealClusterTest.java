package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.ApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.ContextConfiguration;
import org.springframework.test.context.TestContextManager;
import org.springframework.test.context.TestPropertySource;
import waltz.spring.test.WithRealCluster;

/** A test reaches the cluster of the application's settings only if it says so. */
@Timeout(300)
class RealClusterTest {
    @ImportAutoConfiguration(WaltzAutoConfiguration.class)
    static class Application {
    }

    @SpringBootTest(properties = {"waltz.client.server=127.0.0.1:1", "waltz.client.connect-timeout=10ms",
        "spring.main.banner-mode=off", "logging.level.root=error"})
    @ContextConfiguration(classes = Application.class)
    @DirtiesContext
    static class Plain {
    }

    @WithRealCluster
    static class Deliberate extends Plain {
    }

    @TestPropertySource(properties = "waltz.enabled=false")
    static class WithoutWaltz extends Plain {
    }

    @Test
    void onlyADeliberateTestConnects() {
        assertFails(Plain.class, "@WithTestCluster");
        assertFails(Deliberate.class, "127.0.0.1:1");
    }

    @Test
    void aContextWithoutWaltzStarts() throws Exception {
        TestContextManager spring = new TestContextManager(WithoutWaltz.class);
        ApplicationContext context = spring.getTestContext().getApplicationContext();
        assertEquals(0, context.getBeanNamesForType(WaltzTemplate.class).length);
        spring.afterTestClass();
    }

    private static void assertFails(Class<?> test, String text) {
        Throwable failure = assertThrows(IllegalStateException.class,
            () -> new TestContextManager(test).getTestContext().getApplicationContext());
        String message = NestedExceptionUtils.getMostSpecificCause(failure).getMessage();
        assertTrue(message.contains(text), message);
    }
}

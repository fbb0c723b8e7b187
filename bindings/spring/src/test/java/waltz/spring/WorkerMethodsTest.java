package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.scheduling.annotation.Async;
import waltz.client.Changes;
import waltz.client.Draft;
import waltz.client.Entities;
import waltz.client.EntityType;
import waltz.client.Exhaustion;
import waltz.client.Job;
import waltz.client.JobFailures;
import waltz.client.RefusedException;
import waltz.client.Serializer;
import waltz.client.TestCluster;
import waltz.client.Transaction;
import waltz.client.TransactionBuilder;
import waltz.client.Vault;
import waltz.client.WaltzClientConfig;

/** How {@link WaltzWorker} methods are found, checked and called. */
@Timeout(300)
class WorkerMethodsTest {
    static class Mailer {
        final List<String> calls = new CopyOnWriteArrayList<>();

        @WaltzWorker(name = "${mail.name}", events = "${mail.events}", key = "${mail.key:to}", lease = "${unset:}",
            concurrency = "${mail.threads:1}", timeout = "${mail.timeout}")
        void mail(TransactionBuilder result, Job job, Transaction transaction) {
            calls.add(transaction.getEvent() + " " + job.key() + " in " + result.getPartitionId());
        }
    }

    static class Failing implements Runnable {
        @Override
        @WaltzWorker(name = "failing", events = "failed", attempts = "1")
        public void run() {
            throw new ArithmeticException("out of paper");
        }
    }

    static class Orders implements EntityType<Integer, String> {
        @Override
        public String kind() {
            return "order";
        }

        @Override
        public Integer initial() {
            return 0;
        }

        @Override
        public Integer apply(Integer changes, String change) {
            return changes + 1;
        }

        @Override
        public Integer copy(Integer changes) {
            return changes;
        }

        @Override
        public Serializer<String> changes() {
            return Serializer.UTF_8;
        }
    }

    static class Payments {
        final List<String> refunds = new CopyOnWriteArrayList<>();

        @WaltzWorker(name = "charge", entities = Orders.class, partitions = "4", changes = String.class,
            attempts = "1", onExhausted = "refund", readsRows = false)
        void charge() {
            throw new IllegalStateException("the provider is down");
        }

        void refund(Job job, Exhaustion exhaustion) {
            refunds.add(job.key() + " " + job.change(String.class) + " after " + exhaustion.attempts());
        }
    }

    static class WrongParameter {
        @WaltzWorker("w")
        void work(String text) {
        }
    }

    static class Returning {
        @WaltzWorker("w")
        Draft work() {
            return new Draft("");
        }
    }

    static class Asynchronous {
        @Async
        @WaltzWorker("w")
        void work() {
        }
    }

    static class Nameless {
        @WaltzWorker(events = "placed")
        void work() {
        }
    }

    static class Twice {
        @WaltzWorker("w")
        void first() {
        }

        @WaltzWorker("w")
        void second() {
        }
    }

    static class WrongOption {
        @WaltzWorker(name = "w", timeout = "soon")
        void work() {
        }
    }

    static class UnknownPlaceholder {
        @WaltzWorker(name = "w", events = "${misspelled}")
        void work() {
        }
    }

    static class NeverDue {
        @WaltzWorker(name = "w", cron = "0 0 0 31 2 *")
        void work() {
        }
    }

    static class Hidden {
        @WaltzWorker("w")
        private void work() {
        }
    }

    record NeedsVault(Vault vault) {
    }

    private static Object proxyOf(Object bean, List<String> calls) {
        ProxyFactory factory = new ProxyFactory(bean);
        factory.addAdvice((MethodInterceptor) call -> {
            calls.add("advice of " + call.getMethod().getName());
            return call.proceed();
        });
        return factory.getProxy();
    }

    private static void assertRefused(String expected, Consumer<AnnotationConfigApplicationContext> register) {
        try (AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext()) {
            context.register(WaltzAutoConfiguration.class);
            register.accept(context);
            String message = assertThrows(RuntimeException.class, context::refresh).getMessage();
            assertTrue(message.contains(expected), message);
        }
    }

    @Test
    void methodsRunThroughProxiesWithResolvedPlaceholders() {
        Mailer mailer = new Mailer();
        try (TestCluster cluster = new TestCluster(4, 1).withoutChecks();
            AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext()) {
            context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test",
                Map.of("mail.name", "mail", "mail.events", "placed, shipped", "mail.timeout", "2m")));
            context.register(WaltzAutoConfiguration.class);
            context.registerBean(WaltzClientConfig.class, () -> cluster.config());
            context.registerBean("subclass", Object.class, () -> proxyOf(mailer, mailer.calls));
            context.registerBean("interface", Object.class, () -> proxyOf(new Failing(), mailer.calls));
            context.refresh();
            WaltzTemplate waltz = context.getBean(WaltzTemplate.class);
            waltz.append(1, new Draft("").event("shipped").label("to", "ada"));
            waltz.client().waitForJobs(Duration.ofMinutes(1));

            waltz.append(0, new Draft("").event("failed"));
            String failure = assertThrows(RefusedException.class,
                () -> waltz.client().waitForJobs(Duration.ofMinutes(1))).getMessage();
            assertTrue(failure.contains("ArithmeticException: out of paper"), failure);
            assertEquals(List.of("advice of mail", "shipped ada in 1", "advice of run"), mailer.calls);
        }
    }

    @Test
    void aMethodSubscribesToChangesAndAnotherEndsItsExhaustedJobs() {
        try (TestCluster cluster = new TestCluster(4, 1).withoutChecks();
            AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext()) {
            context.register(WaltzAutoConfiguration.class, Orders.class, Payments.class);
            context.registerBean(WaltzClientConfig.class, () -> cluster.config());
            context.refresh();
            WaltzTemplate waltz = context.getBean(WaltzTemplate.class);
            Entities<Integer, String> orders = waltz.entities(context.getBean(Orders.class), 4);
            orders.decide("a", order -> Changes.of(List.of("5", "7"), null));
            assertEquals(List.of(), waltz.client().waitForJobs(Duration.ofMinutes(1), JobFailures.RETRY));
            assertEquals(List.of("a 5 after 1", "a 7 after 1"), context.getBean(Payments.class).refunds);
        }
    }

    @Test
    void aMistakeStopsTheStartAndIsNamed() {
        Map.of(WrongParameter.class, "WrongParameter.work of the bean 'b' is invalid: it may take only a Job",
            Returning.class, "must return void", Asynchronous.class, "@Async", Nameless.class, "has no name",
            Twice.class, "the name 'w' is also used by", WrongOption.class, "timeout = \"soon\"",
            UnknownPlaceholder.class, "${misspelled}", NeverDue.class, "matches no time",
            NeedsVault.class, "waltz.vault.url")
            .forEach((type, expected) -> assertRefused(expected, context -> context.registerBean("b", type)));
        assertRefused("private or final",
            context -> context.registerBean("b", Object.class, () -> proxyOf(new Hidden(), List.of())));
    }
}

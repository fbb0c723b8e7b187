package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static waltz.spring.OnApplication.meet;
import static waltz.spring.OnApplication.until;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.autoconfigure.context.LifecycleAutoConfiguration;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.health.contributor.Status;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import waltz.client.Draft;
import waltz.client.JobHandler;
import waltz.client.Match;
import waltz.client.TestCluster;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;
import waltz.client.Worker;
import waltz.client.WorkerOptions;

/** Workers while the application context pauses, restarts and closes. */
@Timeout(300)
class LifecycleTest {
    private final TestCluster cluster = new TestCluster(4, 1).withoutChecks();
    private final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    private final Neighbour neighbour = new Neighbour();
    private WaltzTemplate waltz;

    /** A bean that handlers may use, in the phase of connection factories. */
    static final class Neighbour implements SmartLifecycle {
        volatile Runnable onStart = () -> { };
        private volatile boolean isRunning;

        @Override
        public void start() {
            isRunning = true;
            onStart.run();
        }

        @Override
        public void stop() {
            isRunning = false;
        }

        @Override
        public boolean isRunning() {
            return isRunning;
        }

        @Override
        public int getPhase() {
            return 0;
        }
    }

    private void start(String shutdownTimeout) {
        context.getEnvironment().getPropertySources().addFirst(
            new MapPropertySource("test", Map.of("spring.lifecycle.timeout-per-shutdown-phase", shutdownTimeout)));
        context.register(WaltzAutoConfiguration.class, LifecycleAutoConfiguration.class);
        context.registerBean(WaltzClientConfig.class, () -> cluster.config());
        context.registerBean(Neighbour.class, () -> neighbour);
        context.refresh();
        waltz = context.getBean(WaltzTemplate.class);
    }

    @AfterEach
    void close() {
        context.close();
        cluster.close();
    }

    private Worker worker(String name, JobHandler handler) {
        return waltz.client().worker(new WorkerOptions(name).events("placed").timeout(Duration.ofHours(1)), handler);
    }

    private Status health() {
        return context.getBean(HealthIndicator.class).health().getStatus();
    }

    private static long threadsOf(String worker) {
        return Thread.getAllStackTraces().keySet().stream()
            .filter(thread -> thread.getName().equals("waltz-" + worker + "-supervisor")).count();
    }

    @Test
    void workersRunAgainAfterARestartAndHealthIsNotUpBeforeThat() throws Exception {
        start("1m");
        BlockingQueue<String> runs = new LinkedBlockingQueue<>();
        Worker kept = worker("kept", (job, result) -> runs.add("kept"));
        worker("closed", (job, result) -> runs.add("closed")).close();
        context.pause();
        assertNotEquals(Status.UP, health());

        List<Status> beforeWorkers = new CopyOnWriteArrayList<>();
        neighbour.onStart = () -> {
            waltz.client().flushTransactions();
            beforeWorkers.add(health());
        };
        context.restart();
        assertEquals(List.of(Status.OUT_OF_SERVICE), beforeWorkers);
        waltz.append(0, new Draft("").event("placed"));
        assertEquals("kept", runs.take());
        until(() -> health().equals(Status.UP) && threadsOf("closed") == 0);

        kept.close();
        until(() -> threadsOf("kept") == 0);
        assertEquals(Status.UP, health());
    }

    @Test
    void aWorkerThatTheApplicationStartsAgainRunsOnce() throws Exception {
        start("1m");
        neighbour.onStart = () -> worker("own", (job, result) -> { });
        neighbour.onStart.run();
        context.restart();
        until(() -> threadsOf("own") == 1);
    }

    @Test
    void theTemplateAndOtherBeansWorkUntilTheDrainEnds() throws Exception {
        start("1m");
        CountDownLatch running = new CountDownLatch(2);
        CompletableFuture<Boolean> neighbourRan = new CompletableFuture<>();
        worker("slow", (job, result) -> {
            meet(running);
            until(() -> health().equals(Status.OUT_OF_SERVICE));
            neighbourRan.complete(neighbour.isRunning());
            waltz.appendOnce(1, job.id(), new Draft("").event("called"));
            result.set(new Draft("").event("finished"));
        });
        until(() -> health().equals(Status.UP));
        waltz.append(0, new Draft("").event("placed"));
        meet(running);
        context.stop();
        try (WaltzClient reader = new WaltzClient(cluster.config())) {
            assertEquals(1, reader.history(0, -1, new Match(List.of("finished"), List.of())).transactions().size());
        }
        assertTrue(neighbourRan.get());
    }

    @Test
    void theDrainEndsAtTheConfiguredTimeAndItsJobRunsAgain() throws Exception {
        start("500ms");
        BlockingQueue<Integer> attempts = new LinkedBlockingQueue<>();
        CountDownLatch release = new CountDownLatch(1);
        worker("hanging", (job, result) -> {
            attempts.add(job.attempt());
            release.await();
        });
        waltz.append(0, new Draft("").event("placed"));
        attempts.take();
        long began = System.nanoTime();
        context.stop();
        long millis = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - began);
        release.countDown();
        assertTrue(millis >= 500 && millis < 8000, millis + " ms");
        context.start();
        assertEquals(1, attempts.take());
    }
}

package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;

/** A second copy, built beside the serving one. */
class RebuildTest extends OnCluster {
    private final WaltzClientConfig config = cluster.config();
    private final InMemoryCallbacks second = new InMemoryCallbacks();

    @Test
    void aSecondCopyCatchesUpAndStaysCurrent() throws Exception {
        append(0, "a");
        append(1, "b");
        try (Rebuild rebuild = Rebuild.start("v2", second, config)) {
            RebuildProgress progress;
            do {
                progress = rebuild.progress();
                System.out.println(progress);
            } while (!progress.isCaughtUp());
            assertEquals("caught up: 2 transactions applied", progress.toString());
            assertEquals(2, progress.applied());
            assertEquals(Optional.of(Duration.ZERO), progress.timeLeft());
            long id = append(0, "c");
            until(() -> second.getClientHighWaterMark(0) == id);
            assertEquals("rebuild.v2", rebuild.consumer());
        }
        assertEquals(4, client.getConsumerPositions("rebuild.v2").size());
        client.removeConsumer("rebuild.v2");
        assertEquals(Map.of(), client.getConsumerPositions("rebuild.v2"));
    }

    @Test
    void aReplayFillsANewDatabaseAndEnds() {
        append(0, "a");
        assertEquals(1, Rebuild.replay(second, config, false, System.out::println).applied());
        append(1, "b");
        assertThrows(RefusedException.class, () -> Rebuild.replay(second, config, false, System.out::println));
        assertEquals(2, Rebuild.replay(second, config, true, System.out::println).applied());
    }

    @Test
    void usedMarksAreRefusedUnlessAdoptedAndAFailureIsReported() {
        try (WaltzClient serving = new WaltzClient(second, config)) {
            serving.append(0, new Draft("a")).join();
            assertThrows(RefusedException.class, () -> Rebuild.start("v2", second, config));
        }
        append(0, "b");
        second.onApply = transaction -> {
            throw new IllegalStateException("the disk is full");
        };
        Rebuild rebuild = Rebuild.adopt("v1", second, config);
        try (rebuild) {
            RebuildProgress progress;
            do {
                progress = rebuild.progress();
            } while (progress.problem().filter(problem -> problem.contains("the disk is full")).isEmpty());
            assertTrue(!progress.isCaughtUp() && progress.applied() == 1 && progress.total() == 2, progress::toString);
        }
        assertThrows(ClientClosedException.class, rebuild::progress);
    }
}

package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** Locks conflict exactly: at marks of any age, and whether a key is a number or its text. */
class LockTest extends OnCluster {
    private CompletableFuture<Long> create(int partition, PartitionLocalLock lock) {
        return client.append(partition, new Draft("x").writeLock(lock).at(-1));
    }

    @Test
    void aCheckedLockIsRefusedWithoutAMark() {
        for (Draft draft : List.of(new Draft("x").writeLock(ACCOUNT), new Draft("x").readLock(ACCOUNT))) {
            String refusal = failure(RefusedException.class, client.append(0, draft)).getMessage();
            assertTrue(refusal.contains("requires `at`"), refusal);
        }
        assertEquals(-1, client.getHighWaterMark(0));
    }

    @Test
    void aTestClusterHasOnePartitionSoALockHoldsInAllOfIt() {
        try (TestCluster own = new TestCluster(); WaltzClient other = new WaltzClient(own.config())) {
            assertEquals(1, other.getNumPartitions());
        }
    }

    @Test
    void aNumberAndItsTextConflictInEitherOrder() {
        PartitionLocalLock text = new PartitionLocalLock("account", "7");
        create(0, ACCOUNT).join();
        failure(ConflictException.class, create(0, text));
        create(1, text).join();
        failure(ConflictException.class, create(1, ACCOUNT));
    }

    @Test
    void aKeyIsCreatedOnceAtAnyLengthOfTheLog() {
        assumeLongRun();
        create(0, ACCOUNT).join();
        for (int batch = 0; batch < 40; batch++) {
            IntStream.range(0, 1000).mapToObj(it -> client.append(0, new Draft("x"))).toList()
                .forEach(CompletableFuture::join);
        }
        assertEquals(40_001, create(0, new PartitionLocalLock("account", 8)).join());
        failure(ConflictException.class, create(0, ACCOUNT));
    }
}

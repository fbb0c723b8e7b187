package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;

/** Tests that a decision's locks, conditions and marks all reach the log. */
class BuilderTest extends OnCluster {
    private static final PartitionLocalLock STOCK = new PartitionLocalLock("stock", 1);
    private static final PartitionLocalLock AUDIT = new PartitionLocalLock("audit", 1);

    private static Decision<Void> building(Consumer<TransactionBuilder> build) {
        return builder -> {
            build.accept(builder);
            return null;
        };
    }

    private Transaction commit(Consumer<TransactionBuilder> build) {
        return client.fetch(0, client.submit(0, building(build)).join().transactionId().orElseThrow());
    }

    private static Transaction.Lock lock(String kind, PartitionLocalLock lock) {
        return new Transaction.Lock(kind, lock.hash());
    }

    private static void assertLocks(Transaction transaction, Transaction.Lock... expected) {
        assertEquals(Set.of(expected), Set.copyOf(transaction.getLocks()));
        assertEquals(expected.length, transaction.getLocks().size());
    }

    @Test
    void settingADraftKeepsEarlierLocks() {
        Transaction committed = commit(builder -> {
            builder.setWriteLocks(List.of(ACCOUNT));
            builder.setReadLocks(List.of(STOCK));
            builder.setAppendLocks(List.of(AUDIT));
            builder.set(new Draft("paid"));
        });
        assertLocks(committed, lock("write", ACCOUNT), lock("read", STOCK), lock("append", AUDIT));
    }

    @Test
    void settingLocksKeepsEarlierLocks() {
        Transaction committed = commit(builder -> {
            builder.set(new Draft("paid").writeLock(ACCOUNT));
            builder.setWriteLocks(List.of(STOCK));
            builder.setWriteLocks(List.of(STOCK, AUDIT));
            builder.setWriteLocks(null);
        });
        assertLocks(committed, lock("write", ACCOUNT), lock("write", STOCK), lock("write", AUDIT));
    }

    @Test
    void aSecondDraftReplacesOnlyTheContent() {
        append(0, "first");
        Transaction committed = commit(builder -> {
            builder.set(new Draft("old").event("old").readLock(STOCK).at(-1));
            builder.setHeader(1);
            builder.set(new Draft("new").header(2).writeLock(ACCOUNT));
        });
        assertLocks(committed, lock("read", STOCK), lock("write", ACCOUNT));
        assertEquals(List.of("new", 2, -1L), List.of(
            committed.getTransactionData(Serializer.UTF_8), committed.getHeader(), committed.getComputedAt()));
    }

    @Test
    void aSecondDraftKeepsTheConditionOfTheFirst() {
        client.append(0, new Draft("Ada").event("sold").appendLock(STOCK)).join();
        failure(ConflictException.class, client.submit(0, new CallLimits(null, 0), building(builder -> {
            builder.computedAt(-1);
            builder.set(new Draft("").unless(Match.of(STOCK, "sold")));
            builder.set(new Draft("Bob"));
        })));
    }

    @Test
    void locksThatAreAddedToAListOrDraftAfterItWasSetCount() {
        Transaction committed = commit(builder -> {
            List<PartitionLocalLock> locks = new ArrayList<>(List.of(ACCOUNT));
            Draft draft = new Draft("paid");
            builder.set(draft);
            builder.setWriteLocks(locks);
            locks.set(0, STOCK);
            draft.appendLock(AUDIT);
        });
        assertLocks(committed, lock("write", ACCOUNT), lock("write", STOCK), lock("append", AUDIT));
    }

    @Test
    void theBuilderDoesNotChangeTheApplicationsDraft() {
        Draft shared = new Draft("shared").writeLock(ACCOUNT);
        commit(builder -> {
            builder.set(shared);
            builder.setWriteLocks(List.of(STOCK));
            builder.setTransactionData("other", Serializer.UTF_8);
        });
        Transaction reused = commit(builder -> builder.set(shared));
        assertLocks(reused, lock("write", ACCOUNT));
        assertEquals("shared", reused.getTransactionData(Serializer.UTF_8));
    }

    @Test
    void aBuilderIsRefusedAfterItsExecution() {
        TransactionBuilder late = client.submit(0, builder -> builder).join().value();
        assertThrows(IllegalStateException.class, () -> late.set(new Draft("x")));
        assertThrows(IllegalStateException.class, () -> late.setWriteLocks(List.of(ACCOUNT)));
        assertThrows(IllegalStateException.class, () -> late.setTransactionData("x", Serializer.UTF_8));
        assertThrows(IllegalStateException.class, () -> late.computedAt(-1));
    }

    @Test
    void locksFromAParallelStreamAreAllKept() {
        List<PartitionLocalLock> locks = Collections.nCopies(200_000, ACCOUNT);
        Draft sequential = new Draft("x");
        Draft parallel = new Draft("x");
        locks.forEach(sequential::writeLock);
        locks.parallelStream().forEach(parallel::writeLock);
        assertEquals(sequential.toAnswer(Map.of()).bytes().length, parallel.toAnswer(Map.of()).bytes().length);
    }

    @Test
    void aUuidIsTheKeyOfItsCanonicalText() {
        String text = "123e4567-e89b-12d3-a456-426614174000";
        UUID uuid = UUID.fromString("123E4567-E89B-12D3-A456-426614174000");
        assertEquals(new PartitionLocalLock("order", text).hash(), new PartitionLocalLock("order", uuid).hash());
        assertEquals(WaltzClient.partitionOf(text, 1000), WaltzClient.partitionOf(uuid, 1000));
    }

    @Test
    void aTestCanMakeATransaction() {
        Draft draft = new Draft("12").event("paid").header(-1).label("a", "b").writeLock(ACCOUNT);
        Transaction made = Transaction.of(2, 17, draft);
        assertEquals(List.of(2, 17L, 16L, "12", "paid", -1, Map.of("a", "b")),
            List.of(made.getPartitionId(), made.transactionId, made.getComputedAt(),
                made.getTransactionData(Serializer.UTF_8), made.getEvent(), made.getHeader(), made.getLabels()));
        assertLocks(made, lock("write", ACCOUNT));
        assertEquals(1, new InMemoryCallbacks().applySome(List.of(made)));
        assertThrows(IllegalArgumentException.class, () -> Transaction.of(0, -1, draft));
    }
}

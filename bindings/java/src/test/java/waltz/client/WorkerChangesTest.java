package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/** Workers that subscribe to changes of entities, end their exhausted jobs, or read no rows. */
class WorkerChangesTest extends OnCluster {
    private static final Duration MINUTE = Duration.ofMinutes(1);
    private static final TypedEntity<Order, OrderChange> ORDERS = TypedEntity.of("order", new Order(""));
    private static final TypedEntity<NewOrder, NewChange> NEW_ORDERS = TypedEntity.of("order", new NewOrder(0));

    private final Entities<Order, OrderChange> orders = client.entities(ORDERS, 1);
    private final List<Integer> charged = new CopyOnWriteArrayList<>();
    private final Set<String> ids = ConcurrentHashMap.newKeySet();
    private final Set<String> voided = ConcurrentHashMap.newKeySet();

    sealed interface OrderChange {
    }

    record Placed(int cents) implements OrderChange {
    }

    record Paid() implements OrderChange {
    }

    record Refunded() implements OrderChange {
    }

    record Order(String history) implements EntityState<Order, OrderChange> {
        @Override
        public Order apply(OrderChange change) {
            return new Order(history + change.getClass().getSimpleName() + " ");
        }
    }

    /** The next release has added a field. */
    sealed interface NewChange {
        record Placed(int cents, String currency) implements NewChange {
        }
    }

    record NewOrder(int changes) implements EntityState<NewOrder, NewChange> {
        @Override
        public NewOrder apply(NewChange change) {
            return new NewOrder(changes + 1);
        }
    }

    /** The provider accepts 1 cent, declines 2, and is down for more. */
    private void chargeCard(int cents, String idempotencyKey) throws IOException {
        charged.add(cents);
        ids.add(idempotencyKey);
        if (cents == 2) {
            throw new FinalFailureException("declined");
        } else if (cents > 2) {
            throw new IOException("no connection");
        }
    }

    private void voidCharge(String idempotencyKey) {
        voided.add(idempotencyKey);
    }

    @Test
    void eachChangeIsPaidOrRefundedOnce() {
        WorkerOptions options = new WorkerOptions("charge").changes(orders, Placed.class).attempts(2);
        options.onExhausted((job, exhaustion, result) -> {
            if (exhaustion.callMayHaveHappened()) {
                voidCharge(job.id());
            }
            orders.within(job).decide(job.key(), order -> Changes.of(List.of(new Refunded()), null));
        });
        client.worker(options, (job, result) -> {
            chargeCard(job.change(Placed.class).cents(), job.id());
            orders.within(job).decide(job.key(), order -> Changes.of(List.of(new Paid()), null));
        });
        orders.decide("a", order -> Changes.of(List.of(new Placed(3), new Placed(1), new Placed(2)), null));
        assertEquals(List.of(), client.waitForJobs(MINUTE, JobFailures.RETRY));
        assertEquals("Placed Placed Placed Refunded Paid Refunded ", orders.read("a").history());
        assertEquals(List.of(3, 3, 1, 2), charged);
        assertEquals(List.of(3, 2), List.of(ids.size(), voided.size()));
    }

    @Test
    void aJobWithANewerChangeUsesNoAttemptAndMovesToTheNewerRelease() throws Exception {
        try (WaltzClient upgraded = new WaltzClient(cluster.config())) {
            Entities<NewOrder, NewChange> newOrders = upgraded.entities(NEW_ORDERS, 1);
            List<Worker> oldWorkers = List.of(
                client.worker(new WorkerOptions("subscribes").changes(orders).attempts(1), (job, result) -> { }),
                client.worker(new WorkerOptions("reads").events("order").attempts(1),
                    (job, result) -> orders.read("17")));
            newOrders.decide("17", order -> Changes.of(List.of(new NewChange.Placed(5, "EUR")), null));
            until(() -> oldWorkers.stream().noneMatch(worker -> worker.problems().isEmpty()));
            upgraded.worker(new WorkerOptions("subscribes").changes(newOrders),
                (job, result) -> charged.add(job.attempt()));
            upgraded.worker(new WorkerOptions("reads").events("order"), (job, result) -> charged.add(job.attempt()));
            upgraded.waitForJobs(MINUTE);
            assertEquals(List.of(1, 1), charged);
        }
    }

    @Test
    void aWorkerThatReadsNoRowsGoesOnWhileTheDatabaseIsStalled() throws Exception {
        BlockingQueue<String> keys = new LinkedBlockingQueue<>();
        WaltzClientCallbacks stalled = new WaltzClientCallbacks() {
            @Override
            public long getClientHighWaterMark(int partitionId) {
                return -1;
            }

            @Override
            public void applyTransaction(Transaction transaction) {
                throw new IllegalStateException("the disk is full");
            }
        };
        try (WaltzClient service = new WaltzClient(stalled, cluster.config())) {
            service.worker(new WorkerOptions("mail").events("placed").key("to").readsNoRows(),
                (job, result) -> keys.add(job.key()));
            client.append(0, new Draft("").event("placed").label("to", "ada")).join();
            assertEquals("ada", keys.poll(1, TimeUnit.MINUTES));
        }
    }
}

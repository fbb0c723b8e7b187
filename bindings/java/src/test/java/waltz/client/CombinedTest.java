package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BiFunction;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;

/** Contexts, decisions on entities and jobs can each carry whatever a transaction can. */
class CombinedTest extends OnCluster {
    private static final Duration TIMEOUT = Duration.ofSeconds(60);
    private static final PartitionLocalLock GOLD = new PartitionLocalLock("plan", "gold");
    private static final Match FROZEN = new Match(List.of("frozen"), List.of());

    private final Entities<Long, String> accounts = client.entities(new Sums("account"), 1);
    private final AtomicInteger runs = new AtomicInteger();

    private static Changes<String, Long> deposit(Long balance) {
        return Changes.of(List.of("5"), balance + 5);
    }

    private static Draft followers() {
        return new Draft("").event("billed").followedBy(new JobTimer("w", "t").after(Duration.ofHours(1), new byte[0]))
            .followedBy(Worker.message("w", 1, "m", new byte[0]));
    }

    private long depositWith(Consumer<Attachments> attach) {
        return accounts.decideWith("a", (balance, attached) -> {
            attach.accept(attached);
            return deposit(balance);
        });
    }

    private long appendEvent(String event, String data) {
        return client.append(0, new Draft(data).event(event)).join();
    }

    private List<Transaction> find(String event) {
        return client.history(0, -1, new Match(List.of(event), List.of())).transactions();
    }

    /** Checks that one transaction has the tag, and that the followers are the rest of its group. */
    private void assertTaggedGroup(String first) {
        List<Transaction> group = new ArrayList<>(client.history(0, -1, Match.of(GOLD)).transactions());
        assertEquals(List.of(List.of("plan=gold")), group.stream().map(Transaction::getTags).toList());
        while (group.get(group.size() - 1).groupContinues()) {
            group.add(client.fetch(0, group.get(0).transactionId + group.size()));
        }
        List<String> events = group.stream().map(Transaction::getEvent).toList();
        assertEquals(List.of(first, "billed", "waltz-timer", "waltz-message"), events);
    }

    /** Its first run violates its own condition. */
    private Void sign(TransactionBuilder builder) {
        if (runs.incrementAndGet() == 1) {
            client.appendOnce(0, "freeze", new Draft("").event("frozen")).join();
        }
        builder.set(new Draft("").event("signed").tag(GOLD).unless(FROZEN).followedBy(followers()));
        return null;
    }

    @Test
    void aContextCarriesAGroupATagATimerAMessageAndACondition() {
        client.submitAndWait(0, this::sign);
        assertEquals(2, runs.get());
        assertTaggedGroup("signed");
    }

    @Test
    void aNamedContextCommitsOnceEvenIfItsRepeatDeclines() {
        Decision<Void> pay = builder -> {
            builder.once("pay-17");
            if (runs.incrementAndGet() < 3) {
                builder.set(new Draft("").event("paid"));
            }
            return null;
        };
        long id = client.submitAndWait(0, pay).transactionId().orElseThrow();
        assertEquals(id, failure(RepeatedException.class, client.submit(0, pay)).transactionId);
        assertEquals(id, assertThrows(RepeatedException.class, () -> client.submitAndWait(0, pay)).transactionId);
        assertEquals(1, find("paid").size());
    }

    @Test
    void aJobCarriesAGroupATagATimerAMessageAndACondition() {
        client.worker(new WorkerOptions("w").events("ordered"), (job, result) -> {
            if (job.transaction().getPartitionId() == 0) {
                sign(result);
            }
        });
        appendEvent("ordered", "");
        client.waitForJobs(TIMEOUT);
        assertEquals(2, runs.get());
        assertTaggedGroup("signed");
    }

    @Test
    void anEntityDecisionCarriesAGroupATagATimerAndAMessage() {
        assertEquals(5, depositWith(attached -> attached.tag(GOLD).label("customer", "ada").followedBy(followers())));
        assertTaggedGroup("account");
        assertEquals("ada", find("account").get(0).getLabels().get("customer"));
        assertEquals(5, client.entities(new Sums("account"), 1).read("a"));
    }

    @Test
    void aNamedEntityDecisionCommitsOnceEvenIfItsRepeatThrows() {
        BiFunction<Long, Attachments, Changes<String, Long>> withdraw = (balance, attached) -> {
            attached.once("withdrawal-17");
            if (balance < 5) {
                throw new ArithmeticException("too little");
            }
            attached.followedBy(new JobTimer("remind", "a").after(Duration.ofHours(1), new byte[0]));
            return Changes.of(List.of("-5"), balance - 5);
        };
        assertThrows(ArithmeticException.class, () -> accounts.decideWith("a", withdraw));
        accounts.decide("a", CombinedTest::deposit);
        assertEquals(0, accounts.decideWith("a", withdraw));
        long earlier = assertThrows(RepeatedException.class, () -> accounts.decideWith("a", withdraw)).transactionId;
        assertEquals(List.of(earlier), find("waltz-timer").stream().map(one -> one.transactionId).toList());
    }

    @Test
    void anEntityDecisionHasAConditionAndRefusesWrongAttachments() {
        long frozen = appendEvent("frozen", "");
        assertThrows(ConflictException.class, () -> depositWith(attached -> attached.unless(FROZEN, frozen - 1)));
        assertThrows(IllegalArgumentException.class, () -> depositWith(attached -> attached.label("", "reserved")));
        assertEquals(5, depositWith(attached -> attached.unless(FROZEN, frozen)));
        List<Attachments> kept = new CopyOnWriteArrayList<>();
        depositWith(kept::add);
        assertThrows(IllegalStateException.class, () -> kept.get(0).tag(GOLD));
    }

    @Test
    void aJobChangesAnEntityExactlyOnce() {
        client.worker(new WorkerOptions("credit").events("paid").key("account"), (job, result) -> {
            long balance = accounts.within(job).decide(job.key(), CombinedTest::deposit);
            result.set(new Draft(Long.toString(balance)).event("credited"));
            if (runs.incrementAndGet() == 1) {
                accounts.decide("a", NamedRequest.of("rival"), CombinedTest::deposit);
            }
        });
        appendEvent("paid", "{\"account\": \"a\"}");
        client.waitForJobs(TIMEOUT);
        assertEquals(10, accounts.read("a"));
        var results = find("credited").stream().map(one -> one.getTransactionData(Serializer.UTF_8));
        assertEquals(List.of("10"), results.toList());
    }

    @Test
    void jobsWithTheSameRequestNameHaveOneResult() {
        client.worker(new WorkerOptions("credit").events("paid"), (job, result) -> {
            job.once("payment-17");
            result.set(new Draft("").event("credited"));
        });
        client.append(0, new Draft("").event("paid").followedBy(new Draft("").event("paid"))).join();
        client.waitForJobs(TIMEOUT);
        assertEquals(1, find("credited").size());
        assertThrows(IllegalStateException.class, () -> new Job("id", null, 1, client.fetch(0, 0)).once("late"));
    }

    @Test
    void aJobOfAnotherPartitionIsToldToSendAMessage() {
        client.worker(new WorkerOptions("credit").events("paid"), (job, result) -> accounts.within(job).read("a"));
        client.append(1, new Draft("").event("paid")).join();
        String message = assertThrows(RefusedException.class, () -> client.waitForJobs(TIMEOUT)).getMessage();
        assertTrue(message.contains("send a message to partition p0"), message);
    }

    @Test
    void theJobOfAnEntityTransactionHasAllOfItsChanges() {
        List<String> seen = new CopyOnWriteArrayList<>();
        client.worker(new WorkerOptions("mail").events("account").key("key.0"),
            (job, result) -> seen.addAll(List.of(job.key(), job.json())));
        accounts.decide("a", balance -> Changes.of(List.of("7", "-5"), null));
        client.waitForJobs(TIMEOUT);
        assertEquals(List.of("a", "[{\"key\":\"a\",\"change\":7},{\"key\":\"a\",\"change\":-5}]"), seen);
    }

    @Test
    void aTransactionThatSaysItIsNotAChangeDoesNotBlockItsEntity() {
        PartitionLocalLock lock = new PartitionLocalLock("account", "a");
        client.append(0, new Draft("Dear Ada").appendLock(lock).label("waltz-changes", "none")).join();
        assertEquals(5, accounts.decide("a", CombinedTest::deposit));
        client.append(0, new Draft("Dear Ada").appendLock(lock)).join();
        assertThrows(UnreadableException.class, () -> accounts.read("a"));
    }

    @Test
    void anErasureFollowsTheEarlierJobsOfItsPerson() {
        List<String> ended = new CopyOnWriteArrayList<>();
        CountDownLatch otherHasRun = new CountDownLatch(1);
        client.worker(new WorkerOptions("crm").events("exported", Vault.ERASED).key("person"), (job, result) -> {
            String event = job.transaction().getEvent();
            if (job.key().equals("bo")) {
                otherHasRun.countDown();
                return;
            }
            if (event.equals("exported")) {
                otherHasRun.await();
            }
            ended.add(job.key() + " " + event);
        });
        appendEvent("exported", "{\"person\": \"ada\"}");
        appendEvent(Vault.ERASED, "ada");
        appendEvent("exported", "{\"person\": \"bo\"}");
        client.waitForJobs(TIMEOUT);
        assertEquals(List.of("ada exported", "ada waltz-erased"), ended);
    }

    @Test
    void layoutsKeepOldKeysInTheirPartitions() {
        Layouts layouts = new Layouts(4, 16);
        assertEquals(9, layouts.partition(layouts.newest(), "customer/7"));
        assertEquals(WaltzClient.partitionOf("customer/7", 4), layouts.partition(0, "customer/7"));
        assertEquals(List.of(9, 2), layouts.candidates("customer/7"));
        assertThrows(IllegalArgumentException.class, () -> layouts.partition(2, "customer/7"));
        assertThrows(IllegalArgumentException.class, () -> new Layouts(4, 4));
    }
}

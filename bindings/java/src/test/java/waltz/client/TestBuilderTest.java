package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;

/** What applications use to test their decisions and handlers. */
class TestBuilderTest extends OnCluster {
    private static List<?> contentOf(Transaction one) {
        return List.of(one.getPartitionId(), one.transactionId, one.getEvent(), one.getHeader(), one.getLocks(),
            one.getTransactionData(Serializer.UTF_8), one.getLabels());
    }

    @Test
    void itReportsWhatAClientAppends() throws Exception {
        Decision<Void> decision = builder -> {
            builder.setReadLocks(List.of(ACCOUNT));
            builder.set(new Draft("17").event("reserved")
                .followedBy(new JobTimer("expire", "17").after(Duration.ofMinutes(1), new byte[0])));
            builder.setHeader(3);
            return null;
        };
        client.submitAndWait(2, decision);
        TestBuilder builder = new TestBuilder(2, -1);
        decision.decide(builder);
        assertEquals(List.of(contentOf(client.fetch(2, 0)), contentOf(client.fetch(2, 1))),
            builder.appended().stream().map(TestBuilderTest::contentOf).toList());
        assertThrows(IllegalStateException.class, () -> builder.setHeader(1));
        assertEquals(List.of(), new TestBuilder().appended());
    }

    @Test
    void aDecisionRunsWithoutAClient() throws Exception {
        Decision<Void> reserve = builder -> {
            builder.set(new Draft("Ada").event("reserved"));
            return null;
        };
        TestBuilder made = new TestBuilder();
        reserve.decide(made);
        assertEquals("reserved", made.appended().get(0).getEvent());
    }

    @Test
    void waitingForJobsCoversTimersAfterAStepOfTheClock() {
        client.worker(new WorkerOptions("expire"), (job, result) -> result.set(new Draft(job.key()).event("expired")));
        client.append(0, new JobTimer("expire", "17").after(Duration.ofHours(1), new byte[0])).join();
        Match expired = new Match(List.of("expired"), List.of());
        client.waitForJobs(Duration.ofMinutes(1));
        assertEquals(0, client.history(0, -1, expired).transactions().size());
        cluster.advanceClock(Duration.ofHours(1));
        client.waitForJobs(Duration.ofMinutes(1));
        assertEquals(1, client.history(0, -1, expired).transactions().size());
    }
}

package waltz.client;

import static java.time.ZoneOffset.UTC;
import static java.time.temporal.ChronoUnit.DAYS;
import static java.time.temporal.ChronoUnit.HOURS;
import static java.time.temporal.ChronoUnit.MICROS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.YearMonth;
import java.time.ZoneId;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Recurring jobs. {@code docs/guide-recurring.md} shows parts of this file. */
class RecurringTest extends OnCluster {
    static void declare(WaltzClient client, JobHandler sendReport) {
        new Recurrence("hourly", time -> time.truncatedTo(HOURS).plus(1, HOURS)).start(client);
        new Recurrence("monthly", RecurringTest::nextMonth).start(client);
        client.worker(new WorkerOptions("report").events("hourly").startAtEnd(), sendReport);
    }

    static Instant nextMonth(Instant time) {
        return time.atZone(UTC).truncatedTo(DAYS).withDayOfMonth(1).plusMonths(1).toInstant();
    }

    @Test
    void aScheduleThatDoesNotAdvanceIsRefused() {
        assertThrows(IllegalArgumentException.class, () -> new Recurrence("stuck", time -> time).start(client));
    }

    @Test
    void instancesStartOneChainAndMakeUpForAnOutageWithoutDrift() throws Exception {
        Set<String> reported = ConcurrentHashMap.newKeySet();
        JobHandler sendReport = (job, result) -> reported.add(job.id());
        IntStream.range(0, 3).parallel().forEach(number -> {
            try (WaltzClient instance = new WaltzClient(cluster.config())) {
                declare(instance, sendReport);
            }
        });
        Instant first = deadlines(client, "hourly", -1).get(0);

        cluster.advanceClock(Duration.ofHours(5));
        declare(client, sendReport);
        until(() -> reported.size() >= 5);
        assertEquals(IntStream.range(0, 5).mapToObj(hours -> first.plus(hours, HOURS)).toList(),
            timesOf("hourly").subList(0, 5));
        assertEquals(1, Collections.frequency(deadlines(client, "hourly", -1), first));
    }

    @Test
    void aParkedRunDoesNotEndAMonthlyChain() throws Exception {
        Set<String> runs = ConcurrentHashMap.newKeySet();
        client.worker(new WorkerOptions("invoices").events("monthly").attempts(1), (job, result) -> {
            if (runs.add(job.id()) && runs.size() == 1) {
                throw new IllegalStateException("the printer is out of paper");
            }
        });
        declare(client, (job, result) -> { });
        client.append(0, new JobTimer("hourly", "next").cancel()).join();
        cluster.advanceClock(Duration.ofDays(400));
        until(() -> runs.size() >= 13);
        YearMonth first = YearMonth.from(timesOf("monthly").get(0).atZone(UTC));
        assertEquals(IntStream.range(0, 13).mapToObj(first::plusMonths)
            .map(month -> month.atDay(1).atStartOfDay(UTC).toInstant()).toList(), timesOf("monthly").subList(0, 13));
    }

    @Test
    void aChainStartsOnceInATrimmedLog(@TempDir Path folder) throws Exception {
        JobTimer timer = new JobTimer("hourly", "next");
        Instant first = Instant.now().truncatedTo(DAYS).plus(2, DAYS);
        try (RealNode node = new RealNode(folder); WaltzClient service = RealNode.connect(node.address)) {
            node.trim(service.append(0, new Draft("old")).join());
            new Recurrence("other", time -> first).start(service).close();
            assertEquals(List.of(first), deadlines(service, "other", 0));

            Instant earlier = first.minus(1, DAYS);
            long pending = service.append(0, timer.at(earlier, new byte[0])).join();
            new Recurrence("hourly", time -> first).start(service).close();
            assertEquals(Set.of(earlier), Set.copyOf(deadlines(service, "hourly", pending - 1)));
        }
    }

    static void declareFee(WaltzClient client, JobHandler chargeFee) {
        client.worker(new WorkerOptions("fee").events("nightly").startAtEnd(), chargeFee);
        Recurrence.cron("nightly", "30 2 * * *").withZone(ZoneId.of("Europe/Berlin")).start(client);
    }

    @Test
    void aTimeOfDayRunsOnceWhenTheClocksChange() {
        cluster.advanceClock(Duration.between(Instant.now(), Instant.parse("2100-10-30T12:00:00Z")));
        Set<String> charged = ConcurrentHashMap.newKeySet();
        declareFee(client, (job, result) -> charged.add(job.transaction().getTransactionData(Serializer.UTF_8)));
        cluster.advanceClock(Duration.ofDays(2));
        client.waitForJobs(Duration.ofMinutes(1));
        assertEquals(Set.of("2100-10-31T00:30:00Z", "2100-11-01T01:30:00Z"), charged);

        Recurrence spring = Recurrence.springCron("s", "0 30 2 * * *").withZone(ZoneId.of("Europe/Berlin"));
        assertEquals(Instant.parse("2027-03-28T01:00:00Z"), spring.next(Instant.parse("2027-03-27T01:30:00Z")));
        assertEquals(Instant.parse("2027-11-01T01:30:00Z"), spring.next(Instant.parse("2027-10-31T00:30:00Z")));
    }

    private List<Instant> timesOf(String event) {
        return client.history(0, -1, new Match(List.of(event), List.of())).transactions().stream()
            .map(one -> Instant.parse(one.getTransactionData(Serializer.UTF_8))).toList();
    }

    private static List<Instant> deadlines(WaltzClient reader, String worker, long after) {
        Match query = Match.of(new PartitionLocalLock("waltz-worker", worker), "waltz-timer");
        return reader.history(0, after, query).transactions().stream()
            .map(one -> Instant.EPOCH.plus(Long.parseLong(one.getLabels().get("at")), MICROS)).toList();
    }
}

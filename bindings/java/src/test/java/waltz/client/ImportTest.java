package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** Imports. The rules are tested in Rust; {@code docs/guide-importing.md} shows parts of this file. */
class ImportTest extends OnCluster {
    private record Customer(long id, String name, Instant created) {
    }

    private static Iterator<ImportRow> rows(int from, int to) {
        return IntStream.range(from, to)
            .mapToObj(key -> new ImportRow("" + key, 0, new Draft("" + key).event("registered"))).iterator();
    }

    @Test
    void rowsKeepTheirFieldsAndASecondRunAppendsOnlyNewKeys() {
        Instant founded = Instant.parse("1648-10-24T06:07:00.000005Z");
        List<Customer> customers = List.of(new Customer(16, "Ada", founded));
        List<ImportProgress> reports = new ArrayList<>();

        Iterator<ImportRow> rows = customers.stream().map(one -> {
            PartitionLocalLock lock = new PartitionLocalLock("customer", one.id());
            Draft draft = new Draft(one.name()).event("registered").appendLock(lock);
            return new ImportRow(Long.toString(one.id()), (int) (one.id() % 4), draft, one.created());
        }).iterator();
        ImportProgress total = client.importRows(new ImportOptions("customers").progress(reports::add), rows);

        assertEquals(new ImportProgress(1, 1, 1), total);
        assertEquals(total, reports.get(reports.size() - 1));
        Match ofAda = new Match(List.of("registered"), List.of(new PartitionLocalLock("customer", 16)));
        Transaction ada = client.history(0, -1, ofAda).transactions().get(0);
        assertEquals(List.of("customers", founded), List.of(ada.getImportId(), ada.getOriginalTime()));
        ImportOptions again = new ImportOptions("customers").since(Map.of(0, -1L));
        // The stored row with this key has other data.
        assertThrows(IllegalArgumentException.class, () -> client.importRows(again, rows(16, 17)));
        assertEquals(new ImportProgress(2100, 2099, 2100), client.importRows(again.strict(false), rows(0, 2100)));
        assertEquals(2099, client.getHighWaterMark(0));
        assertNull(client.fetch(0, 1).getOriginalTime());
        assertNull(client.fetch(0, append(0, "live")).getImportId());
    }

    @Test
    void aBadRowIsNamed() {
        Match any = new Match(List.of("registered"), List.of());
        for (Draft bad : List.of(new Draft("").writeLock(ACCOUNT), new Draft("").unless(any),
            new Draft("").followedBy(new Draft("")), new Draft(new byte[2 << 20]))) {
            List<ImportRow> rows = List.of(rows(0, 1).next(), new ImportRow("bad", 0, bad));
            String message = assertThrows(IllegalArgumentException.class,
                () -> client.importRows(new ImportOptions("numbers"), rows.iterator())).getMessage();
            assertTrue(message.startsWith("row 2, with the key \"bad\""), message);
        }
    }

    @Test
    void importedEventsAreJobsOnlyOnRequest() {
        List<String> jobs = new CopyOnWriteArrayList<>();
        client.worker(new WorkerOptions("greet").events("registered"),
            (job, result) -> jobs.add(job.transaction().getImportId()));
        client.importRows(new ImportOptions("old"), rows(0, 8));
        client.importRows(new ImportOptions("new").jobs(true), rows(8, 9));
        client.waitForJobs(Duration.ofMinutes(1));
        assertEquals(List.of("new"), jobs);
    }
}

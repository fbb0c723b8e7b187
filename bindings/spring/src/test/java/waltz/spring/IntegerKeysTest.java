package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceTransactionManagerAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.JdbcTemplateAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.ContextConfiguration;
import waltz.client.CallLimits;
import waltz.client.Decided;
import waltz.client.Draft;
import waltz.client.PartitionLocalLock;
import waltz.client.Serializer;
import waltz.client.Transaction;
import waltz.client.TransactionBuilder;
import waltz.client.WriteGuard;
import waltz.spring.test.WithChecks;
import waltz.spring.test.WithTestCluster;

/** The guide's recipe for integer keys, under concurrent callers and with the replay and lock checks. */
@Timeout(300)
@SpringBootTest(properties = {"waltz.timeout=2m", "waltz.database.events=library.lent",
    "waltz.database.owned-tables=loan,counter", "spring.main.banner-mode=off", "logging.level.root=error"})
@ContextConfiguration(classes = IntegerKeysTest.Loans.class)
@WithTestCluster
@WithChecks
@DirtiesContext
class IntegerKeysTest {
    @Autowired Loans loans;
    @Autowired WaltzTemplate waltz;

    @Test
    void aCounterNumbersRowsWithoutGaps() {
        List<Long> expected = LongStream.rangeClosed(1, 12).boxed().toList();
        List<CompletableFuture<Decided<Long>>> calls = expected.stream()
            .map(book -> waltz.submitAsync(0, CallLimits.DEFAULT, builder -> loans.lend(builder, "b" + book))).toList();
        assertEquals(expected, calls.stream().map(call -> call.join().value()).sorted().toList());
        assertEquals(expected, loans.jdbc.queryForList("SELECT id FROM loan ORDER BY id", Long.class));
    }

    @ImportAutoConfiguration({WaltzAutoConfiguration.class, DataSourceAutoConfiguration.class,
        DataSourceTransactionManagerAutoConfiguration.class, JdbcTemplateAutoConfiguration.class})
    static class Loans implements TransactionApplier {
        final JdbcTemplate jdbc;

        Loans(JdbcTemplate jdbc) {
            this.jdbc = jdbc;
            jdbc.execute("CREATE TABLE loan (id BIGINT PRIMARY KEY, book VARCHAR(9))");
            jdbc.execute("CREATE TABLE counter (name VARCHAR(9) PRIMARY KEY, last_id BIGINT)");
            WriteGuard.bypassLog(() -> jdbc.execute("INSERT INTO counter VALUES ('loan', 0)"));
        }

        long lend(TransactionBuilder builder, String book) {
            long id = jdbc.queryForObject("SELECT last_id + 1 FROM counter WHERE name = 'loan'", Long.class);
            builder.set(new Draft(book).event("library.lent").label("id", Long.toString(id))
                .writeLock(new PartitionLocalLock("counter", "loan")));
            return id;
        }

        @Override
        public void apply(Transaction transaction) {
            if ("library.lent".equals(transaction.getEvent())) {
                long id = Long.parseLong(transaction.getLabels().get("id"));
                jdbc.update("INSERT INTO loan VALUES (?, ?)", id, transaction.getTransactionData(Serializer.UTF_8));
                jdbc.update("UPDATE counter SET last_id = GREATEST(last_id, ?) WHERE name = 'loan'", id);
            }
        }
    }
}

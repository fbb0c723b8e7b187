package hotel;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceInitializationAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceTransactionManagerAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.JdbcTemplateAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import waltz.client.Draft;
import waltz.client.Job;
import waltz.client.TestBuilder;
import waltz.client.Transaction;
import waltz.spring.WaltzAutoConfiguration;
import waltz.spring.WaltzTemplate;
import waltz.spring.test.TestJobs;
import waltz.spring.test.WithChecks;
import waltz.spring.test.WithTestCluster;

/** Tests as an application writes them. {@code docs/spring.md} links to this file. */
@Timeout(300)
@SpringBootTest(properties = {"waltz.partitions=2", "waltz.client.server=127.0.0.1:1", "waltz.timeout=2m",
    "waltz.database.events=held,expired,waltz-erased,cleaned:ignored", "waltz.database.owned-tables=hold",
    "spring.sql.init.schema-locations=classpath:hotel.sql", "spring.main.banner-mode=off", "logging.level.root=error"})
@WithTestCluster
@WithChecks
class HotelTest {
    @Autowired Hotel hotel;
    @Autowired Mail mail;
    @Autowired TestJobs jobs;

    @Test
    void aHoldIsConfirmedAndExpires() {
        assertTrue(hotel.hold("101", "g1", "ada@example.com"));
        assertFalse(hotel.hold("101", "g2", "bo@example.com"));
        jobs.runDue();
        assertEquals(1, mail.countTo("ada@example.com"));
        jobs.advance(Duration.ofMinutes(15));
        assertTrue(hotel.hold("101", "g2", "bo@example.com"));
    }

    @Test
    void theReportRunsOnceADayAlsoAfterThePauseOfACachedContext(@Autowired ConfigurableApplicationContext context) {
        context.pause();
        context.restart();
        jobs.advance(Duration.ofDays(3));
        // A change to or from summer time, or another test's step, can move one run across the end.
        long runs = mail.countTo("manager@example.com");
        assertTrue(runs >= 2 && runs <= 4, runs + " runs");
        assertTrue(hotel.hold("102", "g3", "cy@example.com"));
    }

    @Test
    void anErasureIsAppliedWhenItReturns(@Autowired JdbcTemplate jdbc) {
        hotel.hold("103", "g4", "di@example.com");
        String email = "SELECT email FROM hold WHERE room = '103'";
        assertEquals("di@example.com", jdbc.queryForObject(email, String.class));
        hotel.forget("g4");
        assertNull(jdbc.queryForObject(email, String.class));
    }

    @Test
    void submitOrFindReturnsTheNewOrTheEarlierId(@Autowired WaltzTemplate waltz) {
        long id = waltz.submitOrFind("105", builder -> {
            builder.set(new Draft("").event("cleaned"));
            return null;
        });
        assertEquals(id, waltz.submitOrFind("105", builder -> id));
        assertThrows(IllegalStateException.class, () -> waltz.submitOrFind("105", builder -> null));
    }

    @Test
    void aHandlerCanBeCalledDirectly() {
        TestBuilder result = new TestBuilder();
        hotel.expire(new Job("id", "104", 1, Transaction.of(0, 0, new Draft(""))), result);
        assertEquals(List.of("expired"), result.appended().stream().map(Transaction::getEvent).toList());
    }

    /** Only what the hotel needs, because JPA and Flyway are on the class path for other tests. */
    @Configuration
    @Import({Hotel.class, Mail.class})
    @ImportAutoConfiguration({WaltzAutoConfiguration.class, DataSourceAutoConfiguration.class,
        DataSourceInitializationAutoConfiguration.class, DataSourceTransactionManagerAutoConfiguration.class,
        JdbcTemplateAutoConfiguration.class})
    static class Application {
    }
}

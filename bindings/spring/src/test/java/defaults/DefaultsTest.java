package defaults;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import jakarta.persistence.Column;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.ManyToOne;
import java.net.URI;
import java.util.UUID;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.dao.DataIntegrityViolationException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import waltz.client.Decision;
import waltz.client.Draft;
import waltz.client.RefusedException;
import waltz.client.Serializer;
import waltz.client.Transaction;
import waltz.spring.TransactionApplier;
import waltz.spring.WaltzTemplate;
import waltz.spring.test.WithTestCluster;

/** What the default trials of a JPA service refuse, on PostgreSQL. */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@Timeout(300)
class DefaultsTest {
    private ConfigurableApplicationContext context;
    private WaltzTemplate waltz;

    @Entity(name = "Person")
    static class Person {
        @Id @Column(length = 5) String name;
    }

    /** Hibernate calls its sequence for only one in 50 inserts. */
    @Entity(name = "Invoice")
    static class Invoice {
        @Id @GeneratedValue Long id;
    }

    @Entity(name = "Receipt")
    static class Receipt {
        @Id @GeneratedValue(strategy = GenerationType.IDENTITY) Long id;
    }

    @Entity(name = "Coupon")
    static class Coupon {
        @Id @GeneratedValue UUID id;
    }

    @Entity(name = "Visit")
    static class Visit {
        @Id @GeneratedValue Long id;
    }

    @Entity(name = "Friendship")
    static class Friendship {
        @Id @GeneratedValue Long id;
        @ManyToOne Person one;
        @ManyToOne Person other;
    }

    @EnableAutoConfiguration
    @WithTestCluster
    static class Application implements TransactionApplier {
        private final EntityManager entities;

        Application(EntityManager entities) {
            this.entities = entities;
        }

        @Override
        public void apply(Transaction transaction) {
            String text = transaction.getTransactionData(Serializer.UTF_8);
            entities.persist(switch (text) {
                case "invoice" -> new Invoice();
                case "receipt" -> new Receipt();
                case "coupon" -> new Coupon();
                case "visit" -> new Visit();
                case "friendship" -> new Friendship();
                default -> {
                    Person person = new Person();
                    person.name = text;
                    yield person;
                }
            });
        }
    }

    @BeforeAll
    void start() {
        assumeTrue(System.getenv("WALTZ_TEST_POSTGRES") != null, "WALTZ_TEST_POSTGRES names no server");
        URI server = URI.create(System.getenv("WALTZ_TEST_POSTGRES"));
        String url = "jdbc:postgresql://127.0.0.1:" + server.getPort() + "/%s?user=" + server.getUserInfo();
        String name = "test_" + UUID.randomUUID().toString().replace("-", "");
        new JdbcTemplate(new DriverManagerDataSource(url.formatted(server.getPath().substring(1))))
            .execute("CREATE DATABASE " + name);
        context = SpringApplication.run(Application.class, "--spring.datasource.url=" + url.formatted(name),
            "--waltz.database.events=added,untried-invoice,untried-receipt,untried-coupon",
            "--waltz.database.generated-columns=visit.id", "--waltz.timeout=2m",
            "--waltz.database.owned-tables=person,invoice,receipt,coupon,visit,friendship",
            "--spring.flyway.enabled=false", "--spring.jpa.hibernate.ddl-auto=create",
            "--spring.jpa.properties.hibernate.cache.use_second_level_cache=false", "--spring.main.banner-mode=off",
            "--logging.level.root=off");
        waltz = context.getBean(WaltzTemplate.class);
    }

    @AfterAll
    void stop() {
        if (context != null) {
            context.close();
        }
    }

    @Test
    void aValueThatTheTableRefusesFailsOnlyItsOwnCall() {
        assertThrows(DataIntegrityViolationException.class, () -> waltz.submit(0, adding("too long")));
        waltz.submit(0, adding("ada"));
        assertEquals("ada", context.getBean(EntityManager.class).find(Person.class, "ada").name);
    }

    @Test
    void aDecisionThatHasReadNeedsALock() {
        assertAppendsNothing("lock", builder -> {
            context.getBean(EntityManager.class).find(Person.class, "bo");
            return adding("bo").decide(builder);
        });
    }

    @Test
    void everyTrialWithAGeneratedKeyFailsButNoCommittedTransaction() {
        for (String table : new String[] {"invoice", "invoice", "invoice", "receipt", "coupon"}) {
            assertAppendsNothing(table + ".id", adding(table));
        }
        for (String table : new String[] {"invoice", "receipt", "coupon"}) {
            Draft untried = new Draft(table).event("untried-" + table);
            waltz.awaitApplied(0, waltz.append(0, untried));
            String message = assertThrows(RefusedException.class, () -> waltz.append(0, untried)).getMessage();
            assertTrue(message.contains("generate " + table), message);
        }
    }

    @Test
    void linksAndListedColumnsMayHaveGeneratedKeysAlsoAfterARestart() {
        waltz.submit(0, adding("friendship"));
        context.restart();
        waltz.submit(0, adding("visit"));
    }

    private static Decision<Void> adding(String text) {
        return builder -> {
            builder.set(new Draft(text).event("added"));
            return null;
        };
    }

    private void assertAppendsNothing(String reason, Decision<?> decision) {
        long end = waltz.client().getHighWaterMark(0);
        String message = assertThrows(RuntimeException.class, () -> waltz.submit(0, decision)).getMessage();
        assertTrue(message.contains(reason), message);
        assertEquals(end, waltz.client().getHighWaterMark(0));
    }
}

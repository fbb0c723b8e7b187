package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.math.BigDecimal;
import java.time.Duration;
import java.util.List;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import waltz.client.Changes;
import waltz.client.Entities;
import waltz.client.EntityState;
import waltz.client.Home;
import waltz.client.Job;
import waltz.client.RefusedException;
import waltz.client.TestCluster;
import waltz.client.TypedEntity;
import waltz.client.WaltzClientConfig;

/** All typed entities have the same class, so the starter tells them apart by their states. */
@Timeout(300)
class TypedEntitiesTest {
    private static final TypedEntity<Order, OrderChange> ORDER = TypedEntity.of("order", new Order(BigDecimal.ZERO));
    private static final TypedEntity<Tally, OrderChange> TALLY = TypedEntity.of("order", new Tally(0));

    sealed interface OrderChange { }

    record Placed(BigDecimal total) implements OrderChange { }

    record Paid(BigDecimal amount) implements OrderChange { }

    record Order(BigDecimal paid) implements EntityState<Order, OrderChange> {
        @Override
        public Order apply(OrderChange change) {
            return change instanceof Paid payment ? new Order(paid.add(payment.amount())) : this;
        }
    }

    record Tally(int changes) implements EntityState<Tally, OrderChange> {
        @Override
        public Tally apply(OrderChange change) {
            return new Tally(changes + 1);
        }
    }

    static class Types {
        @Bean
        TypedEntity<Order, OrderChange> orders() {
            return ORDER;
        }

        @Bean
        TypedEntity<Tally, OrderChange> tallies() {
            return TALLY;
        }
    }

    record Payments(ObjectProvider<WaltzTemplate> waltz) {
        @WaltzWorker(name = "charge", entities = Order.class, partitions = "1", changes = Placed.class)
        void charge(Job job) {
            Paid paid = new Paid(job.change(Placed.class).total());
            waltz.getObject().entities(ORDER, 1).within(job).decide(job.key(), it -> Changes.of(List.of(paid), null));
        }
    }

    @Test
    void aWorkerNamesATypedEntityByItsState() {
        try (TestCluster cluster = new TestCluster(1, 1);
            AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext()) {
            context.register(WaltzAutoConfiguration.class, Types.class, Payments.class);
            context.registerBean(WaltzClientConfig.class, () -> cluster.config());
            context.refresh();
            WaltzTemplate waltz = context.getBean(WaltzTemplate.class);
            Entities<Order, OrderChange> orders = waltz.entities(ORDER, 1);
            BigDecimal total = new BigDecimal("12.50");
            orders.decide("17", order -> Changes.of(List.of(new Placed(total)), null));
            assertEquals(total, orders.awaitState("17", it -> it.paid().signum() > 0, Duration.ofMinutes(2)).paid());
            assertEquals(new Tally(2), waltz.entities(TALLY, 1).read("17"));
        }
    }

    @Test
    void aReleaseWithAnotherHomeIsRefused() {
        try (TestCluster cluster = new TestCluster(4, 1).withoutChecks()) {
            runRelease(cluster, TALLY.withHome(Home.before("/")), tallies -> {
                for (String key : List.of("tosca/1", "aida/1")) {
                    tallies.decide(key, tally -> Changes.of(List.of(new Placed(BigDecimal.ONE)), null));
                }
            });
            runRelease(cluster, TALLY.withHome(Home.constant("tosca")),
                tallies -> assertThrows(RefusedException.class, () -> tallies.read("tosca/1")));
            runRelease(cluster, TALLY.withHome(key -> "tosca"), tallies -> {
                assertEquals(new Tally(1), tallies.read("tosca/1"));
                assertThrows(RefusedException.class, () -> tallies.read("aida/1"));
            });
        }
    }

    private static void runRelease(TestCluster cluster, TypedEntity<Tally, OrderChange> type,
        Consumer<Entities<Tally, OrderChange>> work) {
        try (AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext()) {
            context.register(WaltzAutoConfiguration.class);
            context.registerBean(WaltzClientConfig.class, () -> cluster.config());
            context.refresh();
            work.accept(context.getBean(WaltzTemplate.class).entities(type, 4));
        }
    }
}

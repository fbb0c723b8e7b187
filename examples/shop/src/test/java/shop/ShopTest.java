package shop;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Primary;
import org.springframework.web.server.ResponseStatusException;
import waltz.client.Draft;
import waltz.client.TestCluster;
import waltz.client.WaltzClient;
import waltz.spring.WaltzTemplate;
import waltz.spring.test.TestJobs;
import waltz.spring.test.WithChecks;
import waltz.spring.test.WithTestCluster;

/** The tests share one log in this process, so each has its own product. They move the log's clock and never sleep. */
@SpringBootTest(properties = {"spring.datasource.url=jdbc:h2:mem:shop;MODE=PostgreSQL", "waltz.timeout=2m",
    "spring.main.banner-mode=off", "logging.level.root=error"})
@WithTestCluster
@WithChecks
@Import(ShopTest.Outbox.class)
class ShopTest {
    private static final Duration TIME_TO_PAY = Duration.ofMinutes(15);

    @Autowired Shop shop;
    @Autowired MovementRepository movements;
    @Autowired Outbox outbox;
    @Autowired TestJobs jobs;
    @Autowired WaltzTemplate waltz;

    @Test
    void anUnpaidOrderExpires() {
        orderTwoOfThree("apples");
        assertEquals(409, statusOf(() -> shop.order(new Item("apples", "o2", 2))));
        jobs.advance(TIME_TO_PAY);
        assertEquals(3, inStock("apples"));
        assertEquals(409, statusOf(() -> shop.pay("apples", "o1", "c1", "ada@example.com")));
    }

    @Test
    void aPaidOrderIsConfirmedOnceAndDoesNotExpire() {
        orderTwoOfThree("figs");
        long id = shop.pay("figs", "o1", "c2", "bo@example.com");
        assertEquals(id, shop.pay("figs", "o1", "c2", "bo@example.com"));
        assertEquals(422, statusOf(() -> shop.pay("figs", "o1", "c1", "ada@example.com")));
        jobs.advance(TIME_TO_PAY);
        assertEquals(1, outbox.countTo("bo@example.com"));
        assertEquals(1, inStock("figs"));
    }

    @Test
    void aCancelledOrderReturnsItsStockOnce() {
        orderTwoOfThree("dates");
        shop.cancel("dates", "o1");
        jobs.advance(TIME_TO_PAY);
        assertEquals(3, inStock("dates"));
    }

    @Test
    void concurrentOrdersDoNotExceedTheStock() {
        shop.deliver(new Item("plums", "d1", 3));
        List<CompletableFuture<Long>> orders = Stream.of("o1", "o2", "o3", "o4", "o5")
            .map(reference -> new Item("plums", reference, 1))
            .map(item -> CompletableFuture.supplyAsync(() -> shop.order(item), call -> new Thread(call).start()))
            .toList();
        assertEquals(3, orders.stream().filter(order -> order.exceptionally(soldOut -> -1L).join() >= 0).count());
        assertEquals(0, inStock("plums"));
    }

    @Test
    void theEventsOfOthersAreIgnored(@Autowired TestCluster cluster) {
        try (WaltzClient other = new WaltzClient(cluster.config())) {
            other.append(waltz.partitionOf("pears"), new Draft("not JSON").event("parking.paid")).join();
        }
        orderTwoOfThree("pears");
        assertEquals(1, inStock("pears"));
    }

    @Test
    void theManagerGetsOneReportADay() {
        jobs.runDue();
        long before = outbox.countTo("manager@example.com");
        jobs.advance(Duration.ofDays(3));
        assertEquals(before + 3, outbox.countTo("manager@example.com"));
    }

    @Test
    void anErasedCustomerHasNoAddress() {
        Item order = orderTwoOfThree("limes");
        shop.pay("limes", "o1", "c3", "cy@example.com");
        assertEquals("cy@example.com", movements.find(Shop.PAID, order).orElseThrow().item().email());
        shop.erase("c3");
        assertNull(movements.find(Shop.PAID, order).orElseThrow().item().email());
        shop.order(new Item("limes", "o2", 1));
        assertEquals(410, statusOf(() -> shop.pay("limes", "o2", "c3", "cy@example.com")));
    }

    private Item orderTwoOfThree(String product) {
        shop.deliver(new Item(product, "d1", 3));
        Item order = new Item(product, "o1", 2);
        shop.order(order);
        return order;
    }

    private long inStock(String product) {
        return shop.stock(product, Optional.empty()).orElseThrow().quantity();
    }

    private static int statusOf(Executable request) {
        return assertThrows(ResponseStatusException.class, request).getStatusCode().value();
    }

    /** Stands in for the mail provider, and like it ignores a repeated key. */
    @Primary
    static class Outbox extends Mail {
        private final Map<String, String> recipients = new ConcurrentHashMap<>();

        Outbox() {
            super("");
        }

        @Override
        void send(String to, String text, String idempotencyKey) {
            recipients.put(idempotencyKey, to);
        }

        long countTo(String to) {
            return recipients.values().stream().filter(to::equals).count();
        }
    }
}

package services;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.annotation.Import;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.ContextConfiguration;
import waltz.client.Decision;
import waltz.client.Serializer;
import waltz.client.TestChecks;
import waltz.client.Transaction;
import waltz.spring.TransactionApplier;
import waltz.spring.WaltzTemplate;
import waltz.spring.test.WithChecks;
import waltz.spring.test.WithTestCluster;

/** Services in ordinary JPA style. Correct ones pass the checks under concurrent callers, and mistakes fail. */
@Timeout(300)
@SpringBootTest(properties = {"waltz.partitions=1", "waltz.timeout=2m", "spring.flyway.enabled=false",
    "spring.jpa.hibernate.ddl-auto=create-drop", "spring.jpa.properties.hibernate.cache.use_second_level_cache=false",
    "waltz.database.owned-tables=author,book,book_authors,reader,follow,bay,gift_card,quote,quote_items,memo,line",
    "waltz.database.events=*", "waltz.database.generated-columns=follow.id",
    "spring.main.banner-mode=off", "logging.level.root=error"})
@ContextConfiguration(classes = ServicesTest.Application.class)
@WithTestCluster
@WithChecks
@DirtiesContext
@EnabledIfEnvironmentVariable(named = "WALTZ_TEST_LONG", matches = "1")
class ServicesTest {
    @Autowired WaltzTemplate waltz;
    @Autowired TestChecks checks;
    @Autowired Mistakes mistakes;

    @Test
    void booksWithSeveralAuthors(@Autowired Bookshelf shelf) {
        assertEquals(2, atOnce(shelf.publish("raft", "ada,bo"), shelf.publish("raft", "cy"),
            shelf.publish("paxos", "bo")));
    }

    @Test
    void aLinkEntityWithAGeneratedId(@Autowired Followers followers) {
        assertEquals(2, atOnce(followers.follow("ada", "bo"), followers.follow("ada", "bo"),
            followers.follow("bo", "ada")));
    }

    @Test
    void parkingInAnyFreeBay(@Autowired Garage garage) {
        for (int bay = 1; bay <= 3; bay++) {
            waltz.append(0, SmallService.draft("freed", bay));
        }
        assertEquals(1, atOnce(garage.park("red")));
        assertEquals(3, atOnce(garage.park("blue"), garage.leave("red"), garage.park("green")));
        assertEquals(1, atOnce(garage.park("white"), garage.park("black")));
    }

    @Test
    void paymentsWithEqualData(@Autowired GiftCards cards) {
        for (String code : List.of("a", "b", "c")) {
            waltz.append(0, SmallService.draft("card-sold", code, 7));
        }
        assertEquals(3, atOnce(cards.pay("a", 5), cards.pay("b", 5), cards.pay("c", 5), cards.pay("a", 5)));
    }

    @Test
    void quotesThatExpire(@Autowired Quotes quotes) {
        assertEquals(2, atOnce(quotes.quote("ada", "desk,lamp"), quotes.quote("ada", "desk"),
            quotes.quote("bo", "chair")));
    }

    @Test
    void aDueDateFromTodayIsFound() {
        // One of the two dates is neither the first nor the last of a month.
        assertFound("from today's date", "due-date", "2", "3");
    }

    @Test
    void aLookupInATableThatTheLogDoesNotOwnIsFound() {
        assertFound("depends on the table tariff", "other-table", "night");
    }

    @Test
    void aGeneratedIdIsFound() {
        assertFound("generated id", "generated-id", "lamp");
    }

    @Test
    void aCounterInABeanIsFound() {
        assertFound("column text", "counter", "ada");
    }

    @Test
    void aChildThatDoesNotLockItsParentIsFound() {
        assertFound("lock is missing", "folder", () -> {
            waltz.submit(0, mistakes.createFolder("docs"));
            waltz.submit(0, mistakes.addFile("docs", "notes"));
            waltz.submit(0, mistakes.deleteFolder("docs"));
        });
    }

    private void assertFound(String text, String event, String... data) {
        assertFound(text, event, () -> Stream.of(data).forEach(word -> append(event, word)));
    }

    private void assertFound(String text, String event, Runnable test) {
        mistakes.currentEvent = event;
        try {
            test.run();
            String message = assertThrows(AssertionError.class, checks::run).getMessage();
            assertTrue(message.contains(text), message);
        } finally {
            mistakes.currentEvent = "";
            append("mistakes-cleared", "all");
        }
    }

    private void append(String event, String word) {
        waltz.awaitApplied(0, waltz.append(0, SmallService.draft(event, word)));
    }

    /** Submits each decision from a thread of its own, and returns how many have appended. */
    private long atOnce(Decision<?>... decisions) {
        List<CompletableFuture<Boolean>> calls = Stream.of(decisions).map(decision -> CompletableFuture.supplyAsync(
            () -> waltz.submit(0, decision).transactionId().isPresent(), call -> new Thread(call).start())).toList();
        return calls.stream().filter(CompletableFuture::join).count();
    }

    @EnableAutoConfiguration
    @Import({Bookshelf.class, Followers.class, Garage.class, GiftCards.class, Mistakes.class, Quotes.class})
    static class Application implements TransactionApplier {
        @Autowired List<SmallService> services;

        @Override
        public void apply(Transaction transaction) {
            String[] words = transaction.getTransactionData(Serializer.UTF_8).split(" ");
            services.forEach(service -> service.apply(transaction.getEvent(), words));
        }
    }
}

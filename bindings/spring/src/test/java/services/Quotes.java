package services;

import jakarta.persistence.ElementCollection;
import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.OrderColumn;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import waltz.client.Decision;
import waltz.client.PartitionLocalLock;

/** A customer has one quote, with a collection of items and a date that follows from the event's. */
class Quotes extends SmallService {
    @Entity(name = "Quote")
    static class Quote {
        @Id UUID id;
        String customer;
        LocalDate validUntil;
        @ElementCollection @OrderColumn List<String> items = new ArrayList<>();
    }

    Decision<Void> quote(String customer, String items) {
        return builder -> {
            if (entities.createQuery("FROM Quote WHERE customer = ?1", Quote.class).setParameter(1, customer)
                .getResultList().isEmpty()) {
                builder.set(draft("quoted", UUID.randomUUID(), customer, LocalDate.now(), items)
                    .writeLock(new PartitionLocalLock("customer", customer)));
            }
            return null;
        };
    }

    @Override
    void apply(String event, String[] words) {
        if (event.equals("quoted")) {
            Quote quote = new Quote();
            quote.id = UUID.fromString(words[0]);
            quote.customer = words[1];
            quote.validUntil = LocalDate.parse(words[2]).plusWeeks(2);
            quote.items.addAll(List.of(words[3].split(",")));
            entities.persist(quote);
        }
    }
}
